"""Where the configuration comes from, what is allowed, and what every error says."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import fields, replace
from pathlib import Path

import pytest

from kvraft.api.addresses import MemberAddresses, is_loopback, parse_address
from kvraft.api.invitation import Invitation
from kvraft.api.limits import NUMBER_MAX
from kvraft.config import reader
from kvraft.config.reader import environment_variable, flag
from kvraft.config.settings import KEYS, RELOADABLE, ServerConfig, as_toml
from kvraft.config.values import ConfigError
from kvraft.node.settings import NodeSettings
from kvraft.raft.settings import Settings

MEMBERS = "1=127.0.0.1:7001,127.0.0.1:7002 2=127.0.0.1:7003,127.0.0.1:7004 3=127.0.0.1:7005,127.0.0.1:7006"
FLAGS = {"node_id": "1", "cluster_name": "chat", "data_dir": "/var/lib/kvraft", "initial_members": MEMBERS}
FILE = """
node_id = 2
cluster_name = "chat"
data_dir = "/var/lib/kvraft"
initial_members = [
  { id = 1, client_address = "127.0.0.1:7001", peer_address = "127.0.0.1:7002" },
  { id = 2, client_address = "127.0.0.1:7003", peer_address = "127.0.0.1:7004" },
]
"""


def load(file: Path | None = None, environment: dict[str, str] | None = None, **flags: str) -> ServerConfig:
    return reader.load(ServerConfig, file, environment or {}, flags)


def load_with(**flags: str) -> ServerConfig:
    return load(**(FLAGS | flags))


def refused(**flags: str) -> str:
    with pytest.raises(ConfigError) as raised:
        load_with(**flags)
    return str(raised.value)


def refused_file(path: Path, text: str) -> str:
    path.write_text(text)
    with pytest.raises(ConfigError) as raised:
        load(path)
    message = str(raised.value)
    assert message.startswith(str(path))
    return message.removeprefix(str(path))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "kvraft.toml"


# --- sources ----------------------------------------------------------------------------------------


def test_every_setting_but_the_node_identity_has_a_default() -> None:
    config = load_with()
    assert config == ServerConfig(
        node_id=1,
        cluster_name="chat",
        data_dir=Path("/var/lib/kvraft"),
        client_address="127.0.0.1:7001",
        peer_address="127.0.0.1:7002",
        initial_members={
            1: MemberAddresses("127.0.0.1:7001", "127.0.0.1:7002"),
            2: MemberAddresses("127.0.0.1:7003", "127.0.0.1:7004"),
            3: MemberAddresses("127.0.0.1:7005", "127.0.0.1:7006"),
        },
        election_timeout_ms=Settings().election_timeout_ms,
        heartbeat_interval_ms=Settings().heartbeat_interval_ms,
        flush_interval_ms=NodeSettings().flush_interval_ms,
        segment_bytes=64 << 20,
        log_retained_bytes=NodeSettings().log_retained_bytes,
        disk_reserve_bytes=256 << 20,
        state_quota_bytes=0,
        memory_bytes_max="auto",
        history_revisions_max=NodeSettings().history_revisions_max,
        history_bytes_max=NodeSettings().history_bytes_max,
        history_age_ms_max=NodeSettings().history_age_ms_max,
        log_level="info",
        log_format="text",
        insecure=False,
    )
    assert {*KEYS, "notices", "sources"} == {each.name for each in fields(ServerConfig)}


@pytest.mark.parametrize("key", FLAGS)
def test_node_identity_is_required(key: str) -> None:
    with pytest.raises(ConfigError) as raised:
        load(**{other: text for other, text in FLAGS.items() if other != key})
    assert str(raised.value).startswith(f"{key} is not set")
    assert environment_variable(key) in str(raised.value)
    assert flag(key) in str(raised.value)


def test_flags_override_the_environment_which_overrides_the_file(path: Path) -> None:
    path.write_text(FILE + 'log_level = "debug"\nflush_interval_ms = 500\nsegment_bytes = 4_194_304\n')
    environment = {"KVRAFT_LOG_LEVEL": "warning", "KVRAFT_FLUSH_INTERVAL_MS": "600"}
    config = load(path, environment, log_level="error")
    assert (config.node_id, config.segment_bytes) == (2, 4 << 20)
    assert (config.flush_interval_ms, config.log_level) == (600, "error")


def test_everything_can_come_from_the_environment() -> None:
    texts = FLAGS | {"insecure": "true", "client_address": "0.0.0.0:7001", "log_format": "json"}
    config = load(environment={environment_variable(key): text for key, text in texts.items()})
    assert config == load(**texts)
    assert (config.insecure, config.client_address) == (True, "0.0.0.0:7001")


def test_unrelated_environment_variables_are_ignored() -> None:
    environment = {"KVRAFT_ENDPOINTS": "a:1", "KVRAFT_PORT": "tcp://10.0.0.1:7001"}
    assert load(environment=environment, **FLAGS) == load_with()


def test_members_are_sorted() -> None:
    words = MEMBERS.split()
    assert list(load_with(initial_members=" ".join(reversed(words))).initial_members) == [1, 2, 3]


def test_a_relative_directory_becomes_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert load_with(data_dir="data/1").data_dir == tmp_path / "data" / "1"


# --- the identity of a cluster ----------------------------------------------------------------------


def test_the_cluster_id_is_a_digest_of_name_and_voters() -> None:
    config = load_with()
    assert 0 <= config.cluster_id <= NUMBER_MAX
    assert config.cluster_id == load_with(node_id="2", data_dir="/elsewhere").cluster_id
    moved = MEMBERS.replace("127.0.0.1", "localhost")
    assert config.cluster_id == load_with(initial_members=moved).cluster_id
    assert config.cluster_id != load_with(cluster_name="chat2").cluster_id
    assert config.cluster_id != load_with(initial_members=MEMBERS.replace("3=", "4=")).cluster_id
    assert config.cluster_id != load_with(initial_members=" ".join(MEMBERS.split()[:2])).cluster_id


def test_cells_with_the_same_name_and_members_have_different_cluster_ids() -> None:
    assert load_with(cell="0").cluster_id == load_with().cluster_id
    assert len({load_with(cell=str(cell)).cluster_id for cell in (0, 1, 2, 256, 65_535)}) == 5


@pytest.mark.parametrize("cell", ["-1", "65536", "one"])
def test_an_invalid_cell_is_refused(cell: str) -> None:
    with pytest.raises(ConfigError, match=r"--cell must be .*from 0 to 65,535"):
        load_with(cell=cell)


def test_a_joining_node_takes_its_cell_from_the_invitation() -> None:
    plain = Invitation(
        cluster_id=7, cluster_name="chat", node_id=4, client_address="[::1]:1", peer_address="[::1]:2"
    )
    invitation = replace(plain, cell=3).encode()
    assert load(join=plain.encode(), data_dir="/d").cell == 0
    assert load(join=invitation, data_dir="/d").cell == 3
    with pytest.raises(ConfigError, match="--cell is 2, but the invitation is for 3"):
        load(join=invitation, data_dir="/d", cell="2")


def test_the_cluster_id_never_changes() -> None:
    assert load_with().cluster_id == 0x14DC02F72FBA97


# --- errors -----------------------------------------------------------------------------------------


def test_unreadable_or_malformed_config_file_is_refused(path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be read: No such file"):
        load(path)
    assert "invalid TOML" in refused_file(path, "node_id = ")
    path.write_bytes(b"\xff")
    with pytest.raises(ConfigError, match="line 1: invalid byte 0xff"):
        load(path)


def test_unknown_config_key_is_refused_with_a_suggestion(path: Path) -> None:
    message = refused_file(path, FILE + "election_timeout = 5\n")
    assert message.startswith(
        ": line 9: election_timeout is an unknown key; did you mean election_timeout_ms?"
    )
    assert "did you mean" not in refused_file(path, FILE + "zzz = 5\n")


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ('media_uploads_max = "500"', "media_uploads_max must be an integer from 1 to 10,000"),
        ("flush_interval_ms = true", "flush_interval_ms must be a duration from 100ms to 10m"),
        ("flush_interval_ms = 500.0", "flush_interval_ms must be a duration"),
        ('insecure = "true"', "insecure must be true or false"),
        ("log_level = 3", "log_level must be debug, info, warning or error"),
        ("client_address = 7001", "client_address must be host:port"),
    ],
)
def test_config_file_values_are_type_checked(path: Path, line: str, problem: str) -> None:
    assert refused_file(path, FILE + line).startswith(f": line 9: {problem}")


@pytest.mark.parametrize(
    ("members", "problem"),
    [
        ("initial_members = 3", "initial_members must be tables [[initial_members]]"),
        ("initial_members = [1]", "initial_members must be a table"),
        (
            "initial_members = [{ id = 1 }]",
            "initial_members has no client_address, which must be host:port",
        ),
        (
            "initial_members = [{ id = 0, client_address = 'a:1', peer_address = 'a:2' }]",
            "initial_members.id must be an integer from 1",
        ),
        (
            "initial_members = [{ id = 1, client_address = 'a', peer_address = 'a:2' }]",
            "initial_members.client_address must be host:port",
        ),
        (
            "initial_members = [{ id = 1, client_adress = 'a:1', peer_address = 'a:2' }]",
            "initial_members.client_adress is an unknown key; did you mean client_address?",
        ),
        ("initial_members = []", "initial_members is empty"),
    ],
)
def test_a_member_has_an_id_and_two_addresses(path: Path, members: str, problem: str) -> None:
    text = f"node_id = 1\ncluster_name = 'chat'\ndata_dir = '/d'\n{members}\n"
    assert f": line 4: {problem}" in refused_file(path, text)


@pytest.mark.parametrize("text", ["1", "1=a:1", "x=a:1,a:2", "1=a:1,a:2,a:3", "=a:1,a:2"])
def test_malformed_member_flag_is_refused(text: str) -> None:
    assert refused(initial_members=text).startswith("--initial-member must be")


def test_config_error_names_its_source(path: Path) -> None:
    assert refused_file(path, FILE + "node_id = 0".replace("node_id", "segment_bytes")).startswith(
        ": line 9: segment_bytes"
    )
    with pytest.raises(ConfigError, match=r"^environment variable KVRAFT_NODE_ID must be an integer"):
        load(environment={"KVRAFT_NODE_ID": "0"}, **{k: v for k, v in FLAGS.items() if k != "node_id"})
    assert refused(node_id="zero").startswith("--node-id must be an integer from 1 to")


@pytest.mark.parametrize(
    ("key", "minimum", "maximum"),
    [
        ("node_id", 1, (1 << 63) - 1),
        ("election_timeout_ms", 300, 60_000),
        ("heartbeat_interval_ms", 10, 300),
        ("thrift_ms", 0, 100),
        ("flush_interval_ms", 100, 600_000),
        ("log_retained_bytes", 0, 1 << 50),
        ("disk_reserve_bytes", 0, 1 << 50),
        ("state_quota_bytes", 0, 1 << 50),
        ("memory_bytes_max", 32 << 20, 1 << 40),
        ("history_revisions_max", 1, 1 << 40),
        ("history_bytes_max", 0, 1 << 50),
        ("history_age_ms_max", 0, 1 << 50),
    ],
)
def test_out_of_range_number_is_refused(key: str, minimum: int, maximum: int) -> None:
    for number in (minimum, maximum):
        members = {"initial_members": MEMBERS.replace("1=", f"{number}=")} if key == "node_id" else {}
        assert getattr(load_with(**({key: str(number)} | members)), key) == number
    for number in (minimum - 1, maximum + 1):
        assert flag(key) in refused(**{key: str(number)})


@pytest.mark.parametrize(
    ("key", "text", "value"),
    [
        ("state_quota_bytes", "200GiB", 200 << 30),
        ("disk_reserve_bytes", "1.5 GB", 1_500_000_000),
        ("segment_bytes", "4Mi", 4 << 20),
        ("backup_interval_ms", "24h", 86_400_000),
        ("history_age_ms_max", "1d12h", 129_600_000),
        ("election_timeout_ms", "1.5s", 1_500),
        ("thrift_ms", "20ms", 20),
    ],
)
def test_sizes_and_durations_take_units(path: Path, key: str, text: str, value: int) -> None:
    path.write_text(f'{FILE}{key} = "{text}"')
    from_variable = load(environment={f"KVRAFT_{key.upper()}": text}, **FLAGS)
    for config in (load(path), from_variable, load_with(**{key: text})):
        assert getattr(config, key) == value


def test_every_size_and_duration_takes_units() -> None:
    for key, kind in KEYS.items():
        assert (kind.name == "SIZE") == ("_bytes" in key)
        assert (kind.name == "DURATION") == ("_ms" in key)


@pytest.mark.parametrize(
    ("key", "text"),
    [
        ("state_quota_bytes", "24h"),
        ("state_quota_bytes", "0.5B"),
        ("state_quota_bytes", "-1GiB"),
        ("segment_bytes", "1MB"),
        ("backup_interval_ms", "1GiB"),
        ("backup_interval_ms", "1s"),
        ("media_uploads_max", "1k"),
    ],
)
def test_a_wrong_unit_or_amount_is_refused(key: str, text: str) -> None:
    assert refused(**{key: text}).startswith(f"{flag(key)} must be")


def test_segment_size_must_be_a_multiple_of_the_page_size() -> None:
    for number in (64 << 10, 68 << 10, 1 << 30):
        assert load_with(segment_bytes=str(number)).segment_bytes == number
    for number in ((64 << 10) - 4_096, (64 << 10) + 1, (1 << 30) + 4_096):
        assert "--segment-bytes" in refused(segment_bytes=str(number))


def test_election_timeout_must_cover_two_heartbeats() -> None:
    assert load_with(election_timeout_ms="300", heartbeat_interval_ms="150").heartbeat_interval_ms == 150
    assert "at least twice" in refused(election_timeout_ms="299", heartbeat_interval_ms="150")
    assert refused(heartbeat_interval_ms="301").startswith("--heartbeat-interval-ms is invalid")


@pytest.mark.parametrize("name", ["a", "A.b_c-9", "x" * 64])
def test_valid_cluster_name_is_accepted(name: str) -> None:
    assert load_with(cluster_name=name).cluster_name == name


@pytest.mark.parametrize("name", ["", "x" * 65, "a b", "ä", "a\n"])
def test_invalid_cluster_name_is_refused(name: str) -> None:
    assert "1 to 64 letters" in refused(cluster_name=name)


def test_node_must_be_among_the_initial_members() -> None:
    assert refused(node_id="4") == "--node-id is 4, which is not a member; the members are 1, 2, 3"


def test_ids_and_addresses_are_unique() -> None:
    assert "node 1 is listed twice" in refused(initial_members=f"{MEMBERS} 1=127.0.0.1:1,127.0.0.1:2")
    assert "127.0.0.1:7001 twice" in refused(initial_members=f"{MEMBERS} 4=127.0.0.1:7001,127.0.0.1:2")
    assert "use two ports" in refused(client_address="127.0.0.1:9", peer_address="127.0.0.1:9")


# --- addresses --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "host", "port"),
    [
        ("127.0.0.1:1", "127.0.0.1", 1),
        ("node-1.example.org:65535", "node-1.example.org", 65_535),
        ("[::1]:7001", "::1", 7_001),
        ("[2001:db8::1]:7001", "2001:db8::1", 7_001),
    ],
)
def test_host_and_port_address_is_accepted(text: str, host: str, port: int) -> None:
    assert parse_address(text) == (host, port)


@pytest.mark.parametrize(
    "text",
    [
        *("", "host", ":1", "host:", "host:0", "host:65536", "host:x", "host:-1", "host:\u0661", "host :1"),
        *(
            "::1:7001",
            "[::1]",
            "[::g]:1",
            "[127.0.0.1]:1",
            "1.2.3:1",
            "256.1.1.1:1",
            "a b:1",
            "http://host:1",
        ),
    ],
)
def test_malformed_address_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not host:port"):
        parse_address(text)
    assert "must be host:port" in refused(client_address=text)


@pytest.mark.parametrize("address", ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "localhost:1"])
def test_loopback_addresses_are_recognized(address: str) -> None:
    assert is_loopback(address)
    assert load_with(client_address=address).client_address == address


@pytest.mark.parametrize("address", ["0.0.0.0:1", "10.0.0.1:1", "[::]:1", "example.org:1", "localhost.org:1"])
def test_plaintext_beyond_loopback_requires_opt_in(address: str) -> None:
    assert not is_loopback(address)
    for key in ("client_address", "peer_address"):
        message = refused(**{key: address})
        assert message.startswith(f"{flag(key)} has {address}, which other machines can reach")
        assert "insecure = true" in message
        assert getattr(load_with(**{key: address}, insecure="true"), key) == address
    members = f"{MEMBERS} 4=127.0.0.1:1,{address}"
    assert refused(initial_members=members).startswith(f"--initial-member has {address}")
    assert load_with(initial_members=members, insecure="true").initial_members[4].peer_address == address


# --- links ------------------------------------------------------------------------------------------


@pytest.fixture
def pem(tmp_path: Path) -> str:
    path = tmp_path / "any.pem"
    path.touch()
    return str(path)


@pytest.mark.parametrize(
    ("keys", "problem"),
    [
        (["tls_cert_file"], "--tls-cert-file is set, but tls_key_file is not"),
        (["tls_key_file"], "--tls-key-file is set, but tls_cert_file is not"),
        (["tls_client_ca_file"], "--tls-client-ca-file is set, but tls_cert_file is not"),
        (
            ["peer_tls_cert_file", "peer_tls_key_file"],
            "--peer-tls-cert-file is set, but peer_tls_ca_file is not",
        ),
        (["peer_tls_ca_file"], "--peer-tls-ca-file is set, but peer_tls_cert_file is not"),
    ],
)
def test_incomplete_tls_settings_are_refused(keys: list[str], problem: str, pem: str) -> None:
    assert refused(**dict.fromkeys(keys, pem)).startswith(problem)


def test_client_and_peer_cas_must_differ(pem: str) -> None:
    files = {key: pem for key in KEYS if "tls_" in key}
    assert "any client could impersonate a member" in refused(**files)


def test_each_tls_port_may_use_a_non_loopback_address(pem: str, tmp_path: Path) -> None:
    authority = tmp_path / "peers.pem"
    authority.touch()
    clients = {"client_address": "10.0.0.1:1", "tls_cert_file": pem, "tls_key_file": pem}
    peers = {"peer_address": "10.0.0.1:2", "peer_tls_cert_file": pem, "peer_tls_key_file": pem}
    peers["peer_tls_ca_file"] = str(authority)
    assert load_with(**clients, **peers).client_address == "10.0.0.1:1"
    assert refused(**clients, peer_address="10.0.0.1:2").startswith("--peer-address has 10.0.0.1:2")
    assert "both ports use TLS" in refused(**clients, **peers, insecure="true")


def test_missing_certificate_file_is_reported(tmp_path: Path) -> None:
    assert "none.pem cannot be accessed: No such file" in refused(
        tls_cert_file=str(tmp_path / "none.pem"), tls_key_file="x"
    )


# --- a configuration that is shown, and one that changes --------------------------------------------


def test_printed_config_loads_to_the_same_settings(tmp_path: Path) -> None:
    config = load_with(disk_reserve_bytes="5", backup_keep="last=3", insecure="true")
    lines = list(as_toml(config))
    assert "disk_reserve_bytes = 5   # --disk-reserve-bytes" in lines
    assert 'log_level = "info"   # default' in lines
    file = tmp_path / "kvraft.toml"
    file.write_text("\n".join(lines))
    assert reader.load(ServerConfig, file, {}, {}) == config


def test_config_reload_is_all_or_nothing() -> None:
    running = load_with()
    found = replace(running, disk_reserve_bytes=5, log_level="error")
    running.check_reload(found, RELOADABLE)
    with pytest.raises(ConfigError, match="segment_bytes changed, which needs a restart"):
        running.check_reload(replace(found, segment_bytes=65_536), RELOADABLE)
    assert {each.name for each in fields(ServerConfig)} > RELOADABLE


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_encoding_and_letter_case_do_not_matter(path: Path, encoding: str) -> None:
    path.write_text(FILE + 'Log_Level = "DEBUG"\n', encoding=encoding, newline="\r\n")
    config = load(path, {"KVRAFT_INSECURE": "True"}, log_format="JSON")
    assert (config.log_level, config.log_format, config.insecure) == ("debug", "json", True)


def test_a_path_is_utf_8_in_an_ascii_locale() -> None:
    program = "from kvraft.config.values import read_directory; print(bytes(read_directory('/caf\\xe9')))"
    environment = {**os.environ, "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    printed = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)
    assert printed.strip() == repr("/café".encode())
