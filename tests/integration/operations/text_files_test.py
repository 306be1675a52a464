"""Every kind of file is read as editors save it, or refused with its cause and line (docs/guides/configure.md)."""
import contextlib
import pathlib
import subprocess
import textwrap

import pytest

from testing import certificates
from testing.ctl import ctl, refusal, succeeded
from testing.resp import ok
from testing.server import ConfiguredServer, Server

KEY = "ab" * 32
NOT_UTF8 = "1: this line is not UTF-8"


def saved(path, text, newline="\n", encoding="utf-8-sig"):
    path.write_text(text, encoding=encoding, newline=newline)
    return path


@pytest.mark.parametrize("newline", ["\r\n", "\r"])
def test_a_byte_order_mark_and_other_line_breaks_change_nothing(tmp_path, newline):
    clean = {"storage.encryption-key-file": saved(tmp_path / "key", KEY + "\n", encoding="ascii")}
    with Server(clean, folder=tmp_path / "data") as node:
        ok(node.command("SET", "k", "v"))
    password = saved(tmp_path / "password", "hüsh\n", newline)
    users = saved(tmp_path / "users", "user anna off\n  user  bert\ton >pw\t+ping \n", newline)
    args = {"storage.encryption-key-file": saved(tmp_path / "key", f"# Keys\n  {KEY} \n", newline)}
    for option, path in certificates.node().server_args().items():
        if option.endswith("-file"):
            args[option] = saved(tmp_path / option, textwrap.indent(pathlib.Path(path).read_text(), "  "), newline)
    node = ConfiguredServer("", args, folder=tmp_path / "data")
    node.tls = True
    saved(node.file, f"# Kiwi\n  [network]\n  aclfile = {users} \n    requirepass-file = {password}\n", newline)
    checked = subprocess.run([*node.command_line(), "--check-config"], capture_output=True, text=True, check=True)
    assert "byte order mark" in checked.stdout
    with node.open_for("default", "hüsh") as client:
        assert client.command("GET", "k") == b"v"
        ok(client.command("AUTH", "bert", "pw"))
    succeeded(ctl("--password-file", password, "status", node=node))


@pytest.mark.parametrize("option", ["include", "aclfile", "requirepass-file", "raft.secret-file", "metrics.token-file",
                                    "storage.encryption-key-file", "tls-key-file", "tls-ca-cert-file"])
def test_utf16_is_refused_before_the_restart(tmp_path, option):
    node = Server({option: saved(tmp_path / "file", KEY + "\n", encoding="utf-16")}, tls=True)
    assert NOT_UTF8 in node.refused_start([*node.command_line(), "--check-config"])


def test_kiwi_ctl_refuses_utf16(tmp_path):
    file = saved(tmp_path / "file", "hush\n", encoding="utf-16-le")
    with contextlib.closing(Server()) as node:
        assert NOT_UTF8 in refusal(ctl("--password-file", file, "status", node=node))
        assert NOT_UTF8 in refusal(ctl("create", "--secret-file", file, f"127.0.0.1:{node.port}"))


def test_a_saved_acl_file_is_text(start_node, tmp_path):
    node = start_node({"aclfile": saved(tmp_path / "users", "")})
    ok(node.command("ACL", "SETUSER", "anna", b"~\xff*", b"(~\xfe* &\xfd +get)", b"~\xff)", b"(+select|\xff)"))
    for name in (b"\xff", "", '""', r'"\xff"', '"quoted"'):
        ok(node.command("ACL", "SETUSER", name))
    before = node.command("ACL", "LIST")
    ok(node.command("ACL", "SAVE"))
    assert 'user "quoted" off' in (tmp_path / "users").read_text(encoding="utf-8")
    ok(node.command("ACL", "LOAD"))
    assert node.command("ACL", "LIST") == before


@pytest.mark.parametrize("name", ["default\u00a0", "default\u00a0on", "default\u200b", '"default"'], ids=ascii)
def test_a_name_that_only_looks_like_default_is_refused_unless_it_was_saved(tmp_path, name):
    file = saved(tmp_path / "users", f"user defaults on\nuser {name} on >hush ~* +@all\n")
    node = Server({"aclfile": file})
    assert f"{file}:2: the name is not that of the user default" in node.refused_start()
    saved(file, "")
    ok(node.start().command("ACL", "SETUSER", name))
    ok(node.command("ACL", "SAVE"))
    ok(node.command("ACL", "LOAD"))
    assert name.encode() in node.command("ACL", "USERS")


@pytest.mark.parametrize("before, after", [(0o644, 0o600), (0o640, 0o640)])
def test_acl_save_hides_password_hashes_from_other_users(start_node, tmp_path, before, after):
    file = saved(tmp_path / "users", "user anna on >hush\n")
    file.chmod(before)
    ok(start_node({"aclfile": file}).command("ACL", "SAVE"))
    assert file.stat().st_mode & 0o777 == after
