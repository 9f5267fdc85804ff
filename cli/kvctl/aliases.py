"""Aliases and hints for users of etcdctl, redis-cli and nats.

A word that means the same here is an alias, and works. Where the meaning is another one, or kvraft has
another way, it is a hint, which names the command to use.
"""

from __future__ import annotations

Words = tuple[str, ...]

ALIASES: dict[Words, Words] = {
    ("set",): ("put",),
    ("delete",): ("del",),
    ("rm",): ("del",),
    ("list",): ("ls",),
    ("ping",): ("health",),
    ("move-leader",): ("member", "lead"),
    ("endpoint", "status"): ("status",),
    ("endpoint", "health"): ("health",),
    ("snapshot", "save"): ("backup", "create"),
    ("snapshot", "status"): ("backup", "show"),
    ("lease", "keepalive"): ("lease", "keep-alive"),
    ("lease", "timetolive"): ("lease", "ttl"),
    ("quota", "get"): ("quota", "show"),
    ("msg", "recv"): ("msg", "receive"),
}
SAME_IN_GROUPS = {"ls": "list", "remove": "rm", "delete": "rm", "create": "add"}
"""Synonyms for subcommands. One applies if the group has only the other name."""

ANY = ""
"""Any word that is no command."""
_BY_ITSELF = "nothing: nodes compact their history automatically"
HINTS: dict[Words, str] = {
    # etcdctl
    ("endpoint",): "kvctl health, kvctl status",
    ("endpoint", "hashkv"): "kvctl status (DIGEST)",
    ("alarm", "disarm"): "nothing: an alarm clears automatically when its cause is resolved",
    ("snapshot",): "kvctl backup create FILE",
    ("snapshot", "restore"): "kvraft restore FILE",
    ("backup", ANY): "kvctl backup create FILE",
    ("make-mirror",): "kvctl export | kvctl --endpoints OTHER import -",
    ("compaction",): _BY_ITSELF,
    ("defrag",): "kvctl compact ID",
    ("role", "grant-permission"): "kvctl role set NAME GRANT...",
    (
        "user",
        "add",
    ): "kvctl device add USER DEVICE for an end user, or kvctl principal set for a service or operator",
    ("user", "list"): "kvctl msg queues for end users, or kvctl principal list for services and operators",
    # Groups that list with another word.
    ("msg", "list"): "kvctl msg queues for the queues, or kvctl msg pull USER DEVICE for the messages of one",
    ("shard", "list"): "kvctl shard status",
    ("quota", "list"): "kvctl quota show",
    ("policy", "list"): "kvctl policy show",
    # redis-cli
    ("keys",): "kvctl ls --keys-only PREFIX",
    ("scan",): "kvctl ls PREFIX",
    ("dbsize",): "kvctl ls --count",
    ("exists",): "kvctl get KEY (exit code 1: it does not exist)",
    ("mget",): "kvctl ls PREFIX, or kvctl txn",
    ("mset",): "kvctl txn, or kvctl import",
    ("setnx",): "kvctl cas KEY --expect 0 VALUE",
    ("setex",): "kvctl put KEY VALUE --ttl SECONDS",
    ("incrby",): "kvctl incr KEY --by N",
    ("decr",): "kvctl incr KEY --by -1",
    ("append",): "kvctl get KEY --metadata, then kvctl cas KEY --expect REVISION VALUE",
    ("expire",): "kvctl touch KEY --ttl SECONDS",
    ("persist",): "kvctl put KEY VALUE (without --ttl or --lease)",
    ("ttl",): "kvctl get KEY --metadata (EXPIRES)",
    ("info",): "kvctl status",
    ("monitor",): "kvctl watch --prefix ''",
    ("flushall",): "kvctl del --prefix ''",
    ("flushdb",): "kvctl del --prefix ''",
    ("multi",): "kvctl txn",
    ("lpush",): "kvctl msg send SENDER TO TEXT",
    ("rpush",): "kvctl msg send SENDER TO TEXT",
    ("xadd",): "kvctl msg send SENDER TO TEXT",
    ("blpop",): "kvctl msg receive USER DEVICE",
    ("xread",): "kvctl msg receive USER DEVICE --follow",
    ("publish",): "kvctl msg send SENDER TO TEXT, or kvctl put KEY VALUE",
    ("subscribe",): "kvctl msg receive USER DEVICE --follow, or kvctl watch KEY",
    # nats
    ("pub",): "kvctl msg send SENDER TO TEXT, or kvctl put KEY VALUE",
    ("sub",): "kvctl msg receive USER DEVICE --follow, or kvctl watch --prefix KEY",
    ("request",): "kvctl msg send SENDER TO TEXT",
    ("stream",): "kvctl msg queues",
    ("consumer",): "kvctl msg queue USER DEVICE",
    ("kv",): "kvctl put, get, del, ls, watch: there are no buckets, only keys",
    ("server",): "kvctl status",
    ("account",): "kvctl msg queues",
}
OPTION_HINTS: dict[tuple[str, str], str] = {
    (ANY, "--cacert"): "--ca-file FILE",
    (ANY, "--cert"): "--cert-file FILE",
    (ANY, "--key"): "--key-file FILE",
    (ANY, "--user"): "--token-file FILE",
    (ANY, "--password"): "--token-file FILE",
    (ANY, "--dial-timeout"): "--timeout SECONDS, which includes connection time",
    (ANY, "--host"): "--endpoints HOST:PORT",
    (ANY, "--port"): "--endpoints HOST:PORT",
    (ANY, "--server"): "--endpoints HOST:PORT",
    ("get", "--prefix"): "kvctl ls PREFIX",
    ("get", "--from-key"): "kvctl ls --start KEY",
    ("get", "--range"): "kvctl ls --start START --end END",
    ("get", "--keys-only"): "kvctl ls --keys-only PREFIX",
    ("get", "--count-only"): "kvctl ls PREFIX --count",
    ("get", "--limit"): "kvctl ls PREFIX --limit N",
    ("get", "--rev"): "kvctl get KEY --consistency at-least --min-revision N; old values are not kept",
    ("get", "--print-value-only"): "kvctl get KEY, which prints only the value",
    ("put", "--prev-kv"): "kvctl put KEY VALUE --print-previous",
    ("put", "--ex"): "kvctl put KEY VALUE --ttl SECONDS",
    ("put", "--ignore-lease"): "kvctl put KEY VALUE --keep-expiry",
    ("del", "--prev-kv"): "kvctl txn (del KEY --print-previous)",
    ("del", "--from-key"): "kvctl del --range KEY ''",
    ("watch", "--rev"): "kvctl watch KEY --start-revision N",
    ("watch", "--prev-kv"): "kvctl watch KEY --previous",
    ("txn", "--interactive"): "kvctl txn, which reads stdin",
    ("txn", "-i"): "kvctl txn, which reads stdin",
    ("status", "--cluster"): "kvctl health --cluster",
    ("elect", "-l"): "kvctl elect NAME --listen",
}


def replaced(path: Words, word: str, following: list[str], known: set[str]) -> list[str] | None:
    """Expands the alias `word` and its arguments in the group at `path`, whose commands are `known`. Returns
    None if it is no alias."""
    if not path:
        for length in (2, 1):
            words = (word, *following[: length - 1])
            if words in ALIASES and words[0] not in known:
                return [*ALIASES[words], *following[length - 1 :]]
        return None
    alias = ALIASES.get((*path, word))
    if alias is not None:
        return [*alias[len(path) :], *following]
    same = SAME_IN_GROUPS.get(word)
    return [same, *following] if same in known else None


def option_hint(command: str, option: str) -> str | None:
    """Returns kvctl's equivalent of another tool's option, if there is one."""
    return OPTION_HINTS.get((command, option)) or OPTION_HINTS.get((ANY, option))


def hint(path: Words, word: str, following: list[str]) -> str | None:
    """Returns kvctl's equivalent of another tool's command, if there is one."""
    words = (*path, SAME_IN_GROUPS.get(word, word), *following[:1])
    for length in range(len(words), len(path), -1):
        if words[:length] in HINTS:
            return HINTS[words[:length]]
    return HINTS.get((*path, ANY))
