"""The tables of docs/performance.md after a part was measured alone."""
import report


def result(redis, kiwi, date):
    return {"date": date, "rounds": 3, "seconds": 1, "load": 0.1, "figures": {"redis": [redis], "kiwi": [kiwi]}}


def test_only_what_was_measured_changes():
    lists = {f"types {members} no P=16 {name}": result(100, 200, "2026-01-01")
             for members in (100, 1000) for name in ("LPUSH", "RPOP")}
    old = report.tables({"get P=1": result(100, 100, "2026-01-01"), **lists})
    assert report.merged(old, old) == old
    new = report.merged(old, report.tables({"types 1000 no P=16 RPOP": result(100, 300, "2026-02-02")}))
    before, after = old.splitlines(), new.splitlines()
    changed = [line for line in after if line not in before]
    assert changed == ["| RPOP | 1000 |  |  |  | 3.00 (0) | 2026-02-02 |"]
    assert len(before) == len(after)
