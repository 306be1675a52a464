"""Options of `make chaos`."""


def pytest_addoption(parser):
    add = parser.getgroup("kiwi").addoption
    add("--nodes", type=int, default=3, help="the size of the cluster in a chaos run")
    add("--shards", type=int, default=3, help="the number of shards in sharded_chaos_test.py")
    add("--faults", default="", help="inject only these faults of nemesis.py, separated by commas")
    add("--without", default="", help="leave out these faults, separated by commas")
    add("--readindex", action="store_true", help="use no lease reads, and let clocks drift further")
    add("--leases", action="store_true", help="keep followers holding read leases, which every fault must strike")
    add("--server-option", action="append", default=[], metavar="NAME=VALUE", help="an option for all nodes")
