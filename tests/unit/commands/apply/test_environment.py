"""A process gets exactly the variables and files that were validated."""

from __future__ import annotations

import pytest

from kvraft.commands.init import variables
from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.test_changes import QUIET
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation

ACCEPTED = {
    "A=b": "b",
    "  A = b  c \t": "b  c",
    "A=": "",
    "A=b#c;d=$E`f`": "b#c;d=$E`f`",
    "A=#b": "#b",
    "A=--origin 'b' \"c\"": "--origin 'b' \"c\"",
    "A=' b # \\n\"'": ' b # \\n"',
    'A="$B \' # ü"': "$B ' # ü",
    "# a \\ comment\r\n; another\r\nA=first\r\n\r\nA=b\r\n": "b",
}
"""The value of A by the file. tests/deploy/machines compares them with systemd's."""


@pytest.mark.parametrize(("text", "value"), ACCEPTED.items())
def test_a_plain_line_has_its_meaning_in_systemd(text: str, value: str) -> None:
    assert variables.parse(text, "node.env") == {"A": value}


@pytest.mark.parametrize(
    "line",
    [
        "A=secret  # NFS",
        "A=secret\t# NFS",
        "A= # secret",
        "A='secret' # NFS",
        "export A=secret",
        "A=secret \\",
        "# secret \\",
        "A=sec\\ret",
        'A="sec\\"ret"',
        "A='secret",
        'A="sec"ret',
        "secret",
        "A-B=secret",
        "1A=secret",
        "=secret",
        "A=sec\0ret",
        "# sec\0ret",
        "A=secret\u00a0",
        "\ufeffA=secret",
        "FLAGS=--origin 'secret",
        "FLAGS='--origin sec\\ret'",
    ],
)
def test_any_other_line_is_refused_with_its_number_and_without_its_text(line: str) -> None:
    with pytest.raises(ValueError, match=r"^node\.env, line 2: ") as raised:
        variables.parse(f"B=c\n{line}\nC=d\n", "node.env")
    assert "sec" not in str(raised.value)


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("node2/node.env", "KVRAFT_BACKUP_DIRECTORY=/mnt/secret  # NFS"),
        ("node2/media.env", "export AWS_SECRET_ACCESS_KEY=secret"),
        ("gateway/gateway.env", "FLAGS=--config /etc/kvraft/secret.toml \\"),
    ],
)
def test_a_bad_line_changes_no_service(installed: Workstation, name: str, line: str) -> None:
    file = installed.chat / name
    file.write_text(f"# first\n{line}\n{file.read_text() if file.exists() else ''}")
    output = installed.refused()
    assert f"{file}, line 2: " in output
    assert "secret" not in output


def test_the_variables_that_only_a_machine_has_are_validated(
    installed: Workstation, network: Network
) -> None:
    machine = network[NODES[0]]
    installed.append("node1/kvraft.toml", QUIET)
    machine.path("/etc/kvraft/media.env").write_text("export AWS_SECRET_ACCESS_KEY=secret\n")
    assert "/etc/kvraft/media.env, line 1: " in installed.refused()
    machine.path("/etc/kvraft/media.env").unlink()
    machine.path("/etc/mine.env").write_text("KVRAFT_SLOW_CALL_MS=soon\n")
    machine.add_drop_in("EnvironmentFile=/etc/mine.env")
    assert "KVRAFT_SLOW_CALL_MS" in installed.refused()


def test_a_setting_in_media_env_is_validated(installed: Workstation) -> None:
    (installed.chat / "node1/media.env").write_text("# slow calls\nKVRAFT_SLOW_CALL_MS=soon\n")
    assert "node1/media.env, line 2: KVRAFT_SLOW_CALL_MS must be" in installed.refused()


def test_a_data_directory_in_a_variable_does_not_leave_the_data_behind(installed: Workstation) -> None:
    installed.append("node1/node.env", "KVRAFT_DATA_DIR=/srv/kvraft")
    assert "its data is in /var/lib/kvraft" in installed.refused()


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig"])
def test_files_with_a_byte_order_mark_work(installed: Workstation, network: Network, encoding: str) -> None:
    environment = (installed.chat / "node1/node.env").read_bytes()
    for name in ("node1/node.env", "node1/kvraft.toml"):
        (installed.chat / name).write_text((installed.chat / name).read_text(), encoding, newline="\r\n")
    installed.apply()
    assert network[NODES[0]].processes["kvraft.service"].files["node.env"] == environment
    assert installed.apply() == "Nothing to change.\n"


@pytest.mark.parametrize(
    "target", ["server-2027.pem", "../tls/server-2027.pem", "../../certificates/server.pem"]
)
def test_a_relative_link_on_the_machine_works(installed: Workstation, network: Network, target: str) -> None:
    link = network[NODES[0]].path("/etc/kvraft/tls/server.pem")
    (link.parent / target).parent.mkdir(exist_ok=True)
    link.rename(link.parent / target)
    link.symlink_to(target)
    installed.append("node1/kvraft.toml", QUIET)
    installed.apply()
    assert link.is_symlink()


def test_a_link_to_a_changed_file_is_validated_with_its_new_contents(
    installed: Workstation, network: Network
) -> None:
    network[NODES[0]].path("/etc/kvraft/tls/current.pem").symlink_to("server.pem")
    installed.edit("node1/kvraft.toml", "tls/server.pem", "tls/current.pem")
    (installed.chat / "node1/server.pem").write_text("damaged")
    assert "/etc/kvraft/tls/current.pem" in installed.refused()


def test_a_validation_does_not_write_through_a_linked_directory(
    installed: Workstation, network: Network
) -> None:
    link = network[NODES[0]].path("/etc/kvraft/tls")
    link.rename(link.parents[1] / "certificates")
    link.symlink_to("../certificates")
    (installed.chat / "node1/server.pem").write_text("damaged")
    assert "/etc/kvraft/tls/server.pem" in installed.refused()


def test_the_dependencies_are_those_of_the_release(new: Workstation, network: Network) -> None:
    network[GATEWAY].broken["--check"] = 0, ""
    new.apply("--wheels", new.wheels(changed={"constraints.txt": "obstore==0.12.1\n"}))
    for host in (*NODES, GATEWAY):
        assert any(network[host].path("/opt/kvraft").glob("lib/*/*/obstore-0.12.1.dist-info"))


def test_a_gateway_is_probed_at_the_address_of_its_variables(new: Workstation) -> None:
    new.edit("gateway/gateway.toml", ":443", ":8443")
    new.append("gateway/gateway.env", "KVRAFT_LISTEN=[::]:443")
    assert "The processes are ready" in new.apply("--wheels", new.wheels())


@pytest.mark.parametrize("flag", ["--listen [::]:443", "--listen=[::]:443"])
def test_a_gateway_is_probed_at_the_address_of_its_flags(new: Workstation, flag: str) -> None:
    new.edit("gateway/gateway.toml", ":443", ":8443")
    new.edit("gateway/gateway.env", "FLAGS=", f"FLAGS=--sse-online {flag} ")
    assert "The processes are ready" in new.apply("--wheels", new.wheels())
