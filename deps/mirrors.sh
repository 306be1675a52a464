#!/bin/bash
# Prints the archives that apt is configured for, one URI a line. Known mirrors of Debian's main archive come first.
# The others follow because apt cannot tell them apart until its first update. Debian's own archive comes last, for
# systems such as Ubuntu, whose mirrors have no release of Debian.
set -euo pipefail

{
  apt-get indextargets --format '$(REPO_URI)' 'Label: Debian'
  apt-get indextargets --format '$(REPO_URI)' --no-release-info 'Component: main'
  echo http://deb.debian.org/debian/
} | awk '!seen[$0]++'
