"""Options of `make tcl`."""
from tcl_verdict import MODES


def pytest_addoption(parser):
    add = parser.getgroup("kiwi").addoption
    add("--tcl-unit", action="append", default=[], help="run only this unit, such as unit/type/string (repeatable)")
    add("--tcl-mode", choices=MODES, help="the server that the Tcl suite talks to")
