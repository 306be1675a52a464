#include "search/language/schema.h"
