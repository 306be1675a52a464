"""`make verify SUITE=compatibility PUBLIC_DATA=FOLDER`: runs the public suites of JSON texts and of JSONPath.

The folder holds json-parsing.tar.gz, the test files of https://github.com/nst/JSONTestSuite, and jsonpath-cts.json, the
file cts.json of https://github.com/jsonpath-standard/jsonpath-compliance-test-suite.
"""
import hashlib
import json
import pathlib
import re
import tarfile

import pytest

from testing.resp import RespError, ok

pytestmark = pytest.mark.suite("compatibility")

# RFC 8259 leaves the texts "i_" to the parser. Kiwi refuses all but these, which underflow to zero
ACCEPTED = {"i_number_double_huge_neg_exp", "i_number_real_underflow"}
# and these, which become floating-point numbers.
WIDENED = {"i_number_too_big_neg_int", "i_number_too_big_pos_int", "i_number_very_big_negative_int"}
# The verdicts and the packed bytes are results of writes, so they must be equal with every version of simdjson. If this
# digest changes, nodes with different builds diverge.
PINNED = "2d06e95ff6e2dbc662c4f1a72d3765ce2b3a35f0"


def test_every_text_gets_its_verdict(client, public_data):
    with tarfile.open(public_data / "json-parsing.tar.gz") as archive:
        texts = {pathlib.Path(member.name).stem: archive.extractfile(member).read()
                 for member in archive if member.name.endswith(".json")}
    assert len(texts) == 318
    outcomes = hashlib.sha1()
    for name, text in sorted(texts.items()):
        _, reply, digest, stored = client.pipeline([("DEL", "k"), ("JSON.SET", "k", "$", text),
                                                    ("DEBUG", "DIGEST-VALUE", "k"), ("JSON.GET", "k")])
        if name.startswith("y_") or name in ACCEPTED:
            assert (reply, json.loads(stored)) == ("OK", json.loads(text)), name
        elif name in WIDENED:
            assert (reply, json.loads(stored)) == ("OK", json.loads(text, parse_int=float)), name
        else:
            assert isinstance(reply, RespError) and stored is None, name
        outcomes.update(f"{name} {reply} {digest}".encode())
    assert outcomes.hexdigest() == PINNED


def test_every_path_selects_what_rfc_9535_says(client, public_data):
    cases = json.loads((public_data / "jsonpath-cts.json").read_bytes())["tests"]
    judged = 0
    for case in cases:
        ok(client.command("JSON.SET", "k", "$", json.dumps(case.get("document"))))
        reply = client.command("JSON.GET", "k", case["selector"])
        has_pattern = re.search(r"\b(match|search)\s*\(", case["selector"])
        if case["selector"] == "$.1":  # Redis takes this for a name.
            assert reply == b"[]"
        elif has_pattern or case.get("invalid_selector"):
            assert isinstance(reply, RespError) and reply.startswith("Error occurred at position"), case["name"]
        else:
            assert json.loads(ok(reply)) in case.get("results", [case.get("result")]), case["name"]
        judged += not has_pattern
    assert (len(cases), judged) == (703, 647)
