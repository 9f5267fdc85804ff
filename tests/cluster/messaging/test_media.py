"""Media transfers on both stores and both transports, with mTLS, RBAC and a gateway."""

from __future__ import annotations

import base64
import hashlib
import io
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass

import grpc
import pytest

from kvraft.api import media_uris
from kvraft.client import InvalidArgument, SyncClient
from kvraft.testing import LocalCluster
from kvraft.v1 import admin_pb2
from tests.cluster.support import seaweed
from tests.cluster.support.fronts import Answer, Front, bearer, secured_front
from tests.cluster.support.harness import until
from tests.cluster.support.media_site import (
    MIB,
    Request,
    Stub,
    Tus,
    chunks,
    content,
    files_in,
    first_request,
    post,
    reason_of,
    refusal,
    stub_of,
)

FILE_MAX = 10 * MIB
DATA = content(9 * MIB + 17)
"""Three parts."""
LIMITS = (f"--media-file-bytes-max={FILE_MAX}", f"--media-quota-bytes={2 * FILE_MAX}")


@dataclass
class MediaCluster:
    cluster: LocalCluster
    gateway: Front
    admin: Stub
    objects: Callable[[], set[str]]

    def user(self, user_id: str) -> str:
        assert self.gateway.ask("PUT", f"/v1/users/{user_id}/devices/phone", {}).status == 200
        return self.cluster.user_token(user_id)

    def assert_empty(self, user_id: str) -> None:
        """No quota is in use at once, and no object or row remains."""
        listed = self.admin.listed(user_id)
        assert (listed.used_bytes, listed.used_files, list(listed.media)) == (0, 0, [])
        until(lambda: not self.admin.has_garbage(), "the garbage list is empty")
        assert self.objects() == set()
        assert self.admin.findings() == []


@pytest.fixture(
    scope="module", params=["directory", pytest.param("s3", marks=pytest.mark.needs("seaweedfs"))]
)
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[MediaCluster]:
    """The directory is served by 3 nodes on the default transport, and S3 by 1 node on grpcio."""
    directory = tmp_path_factory.mktemp("media")
    with ExitStack() as stack:
        if request.param == "directory":
            nodes, flags, objects = 3, [f"--media-store={directory}"], lambda: files_in(directory)
        else:
            environment = stack.enter_context(pytest.MonkeyPatch.context())
            for name in [name for name in os.environ if name.startswith("AWS_")]:
                environment.delenv(name)
            for name, value in seaweed.CREDENTIALS.items():
                environment.setenv(name, value)
            server = stack.enter_context(seaweed.seaweed(directory))
            nodes, flags, bucket = 1, [*server.flags("chat"), "--transport=grpcio"], server.client("chat")

            def objects() -> set[str]:
                return {each["path"] for each in bucket.list().collect() if "OWNER" not in each["path"]}

        flags += [*LIMITS, "--media-upload-timeout-ms=600000"]
        cluster = stack.enter_context(LocalCluster(nodes, auth=True, flags=flags))
        gateway = stack.enter_context(secured_front(cluster))
        yield MediaCluster(
            cluster, gateway, stack.enter_context(stub_of(cluster, 1, cluster.admin_token)), objects
        )


def test_a_file_is_uploaded_at_one_node_and_read_at_another(site: MediaCluster) -> None:
    token = site.user("ann")
    with (
        stub_of(site.cluster, 1, token) as ann,
        stub_of(site.cluster, site.cluster.node_ids[-1], token) as other,
    ):
        stored = ann.upload("ann", DATA, media_id="clip", mime_type="video/mp4")
        assert (stored.media.ref.uri, stored.duplicate) == ("kvraft://media/ann/clip", False)
        assert len(site.objects()) == 3
        assert other.download("ann", "clip") == DATA
        assert other.download("ann", "clip", offset=4 * MIB - 3, length=7) == DATA[4 * MIB - 3 : 4 * MIB + 4]
        assert other.download("ann", "clip", offset=len(DATA) - 5, length=99) == DATA[-5:]
        assert other.download("ann", "clip", offset=len(DATA)) == b""
        assert refusal(other.download, "ann", "clip", offset=len(DATA) + 1) == "INVALID_ARGUMENT"

        assert other.upload("ann", DATA, media_id="clip").duplicate
        assert refusal(other.upload, "ann", b"other", media_id="clip") == "MEDIA_ID_REUSED"
        small = ann.send([_whole("ann", b"hi")])
        page = ann.listed("ann", page_size=1)
        assert (page.used_bytes, page.used_files, page.quota_bytes) == (len(DATA) + 2, 2, 2 * FILE_MAX)
        assert [*page.media, *ann.listed("ann", page_token=page.next_page_token).media] == [
            small.media,
            stored.media,
        ]
        assert [ann.delete("ann", each) for each in ("a", "clip", "clip")] == [True, True, False]
        assert refusal(other.download, "ann", "clip") == "MEDIA_NOT_FOUND"
    site.assert_empty("ann")


def _whole(user_id: str, data: bytes) -> Request:
    request = first_request(user_id, data, media_id="a")
    request.data = data
    return request


def test_a_bad_upload_over_grpc_gets_a_clear_error_and_leaves_nothing(site: MediaCluster) -> None:
    first, corrupt = first_request("bob", DATA), DATA[:-1] + bytes([DATA[-1] ^ 1])
    cases = [
        ("MEDIA_TOO_LARGE", [first_request("bob", DATA * 2), *chunks(DATA * 2)]),
        ("MEDIA_SIZE_MISMATCH", [first, *chunks(DATA[:-1])]),
        ("MEDIA_SIZE_MISMATCH", [first, *chunks(DATA + DATA)]),
        ("MEDIA_CHECKSUM_MISMATCH", [first, *chunks(corrupt)]),
        ("INVALID_ARGUMENT", [first, Request(data=DATA[: MIB + 1])]),
        ("INVALID_ARGUMENT", [first_request("bob", b"x", size_bytes=0)]),
        ("INVALID_ARGUMENT", [first_request("bob", b"x", sha256=b"")]),
        ("INVALID_ARGUMENT", [first_request("bob", b"x", media_id="../x")]),
        ("INVALID_ARGUMENT", [first_request("bob", b"x", mime_type="a/b\r\nSet-Cookie: x")]),
        ("INVALID_ARGUMENT", []),
        ("FORBIDDEN", [first_request("ann", b"x")]),
    ]
    with stub_of(site.cluster, site.cluster.node_ids[-1], site.user("bob")) as bob:
        for reason, requests in cases:
            assert refusal(bob.send, requests) == reason
            assert site.objects() == set()
            assert bob.listed("bob").used_files == 0
        with bob.paused_upload(first, DATA[: 5 * MIB]) as call:
            until(lambda: bool(site.objects()), "a part is stored")
            call.cancel()
        until(lambda: not bob.listed("bob").used_files, "the cancelled upload is released")
    site.assert_empty("bob")


class Counted(io.BytesIO):
    read_bytes = 0

    def read(self, size: int | None = -1, /) -> bytes:
        data = super().read(size)
        self.read_bytes += len(data)
        return data


def test_the_library_does_not_read_a_source_beyond_the_limit(site: MediaCluster) -> None:
    site.user("zed")
    cluster = site.cluster
    file, pipe = Counted(bytes(4 * FILE_MAX)), Counted(bytes(4 * FILE_MAX))
    pipe.seekable = lambda: False
    with SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.admin_token) as client:
        for source in (file, pipe, "/dev/zero"):
            with pytest.raises(InvalidArgument, match=f"at most {FILE_MAX:,} .*MEDIA_TOO_LARGE"):
                client.media.upload("zed", source)
        assert file.read_bytes == 0
        assert pipe.read_bytes <= FILE_MAX + 8 * MIB
        largest = client.media.upload("zed", bytes(FILE_MAX))
        assert largest.size_bytes == FILE_MAX
        client.media.delete(largest)
    site.assert_empty("zed")


def test_a_bad_upload_over_http_gets_a_clear_error_and_leaves_nothing(site: MediaCluster) -> None:
    headers, path = bearer(site.user("cy")), f"/v1/users/cy/media?sha256={hashlib.sha256(DATA).hexdigest()}"
    cases = [
        (413, "MEDIA_TOO_LARGE", path, DATA * 2),
        (400, "MEDIA_SIZE_MISMATCH", f"{path}&sizeBytes={len(DATA)}", iter([DATA[:-1]])),
        (400, "MEDIA_SIZE_MISMATCH", f"{path}&sizeBytes={len(DATA)}", iter([DATA, DATA])),
        (400, "MEDIA_CHECKSUM_MISMATCH", path, DATA[::-1]),
        (400, "INVALID_ARGUMENT", path, iter([b"of unknown length"])),
        (400, "INVALID_ARGUMENT", "/v1/users/cy/media", b"without a digest"),
        (403, "FORBIDDEN", path.replace("cy", "ann", 1), DATA),
    ]
    for status, reason, target, body in cases:
        answer = site.gateway.ask("POST", target, body, headers)
        assert (answer.status, answer.json["reason"], answer.json["applied"]) == (status, reason, "no")
        assert site.objects() == set()
    with closing(site.gateway.connection()) as connection:
        connection.request("POST", path, DATA[: 5 * MIB], headers | {"Content-Length": str(len(DATA))})
        until(lambda: bool(site.objects()), "a part is stored")
        connection.sock.shutdown(socket.SHUT_RDWR)
    until(lambda: not site.admin.listed("cy").used_files, "the upload that was cut off is released")
    site.assert_empty("cy")


def test_the_quota_counts_unfinished_uploads_and_a_retry_only_once(site: MediaCluster) -> None:
    first = first_request("di", DATA, media_id="retried")
    with stub_of(site.cluster, 1, site.user("di")) as di:
        assert post(site.gateway, "di", DATA, "mediaId=kept").status == 200
        with di.paused_upload(first, DATA[: 5 * MIB], DATA[5 * MIB :]) as replaced:
            refused = post(site.gateway, "di", DATA)
            assert (refused.status, refused.json["reason"]) == (429, "MEDIA_QUOTA_EXCEEDED")
            assert not di.upload("di", DATA, media_id="retried").duplicate
        assert reason_of(replaced.exception()) == "MEDIA_UPLOAD_ABORTED"
        assert post(site.gateway, "di", DATA, "mediaId=retried").json["duplicate"]
        keyed = [post(site.gateway, "di", b"x", Idempotency_Key="k" * 16).json for _ in range(2)]
        assert [each["duplicate"] for each in keyed] == [False, True]
        assert di.delete("di", keyed[0]["media"]["mediaId"])
        assert (di.listed("di").used_bytes, di.download("di", "retried")) == (2 * len(DATA), DATA)
    erased = site.admin.admin.EraseUser(admin_pb2.EraseUserRequest(user_id="di"), **site.admin.options)
    until(lambda: not site.admin.has_garbage(erased.erasure_id), "the erasure is complete")
    assert site.objects() == set()
    site.user("di")
    site.assert_empty("di")


def test_a_resumable_upload_keeps_what_arrived_before_each_cut(site: MediaCluster) -> None:
    tus = Tus(site.gateway, site.user("eve"))
    metadata = f"filetype dmlkZW8vbXA0,raw /w==,flag,filename {base64.b64encode('ü.mp4'.encode()).decode()}"
    url = tus.create("eve", len(DATA), "mediaId=f&ttl=3600s", Upload_Metadata=metadata)
    assert tus.append(url, 0, DATA[:7]).headers["Upload-Offset"] == "7"
    with tus.unfinished(url, 7, DATA[7 : 7 + MIB]):
        until(lambda: tus.offset(url) > 7, "some content has arrived")
    until(lambda: tus.offset(url) == 7 + MIB, "the last bytes before the cut are stored")
    with tus.unfinished(url, 7 + MIB, DATA[7 + MIB : 5 * MIB]) as silent:
        until(lambda: tus.offset(url) == 5 * MIB, "the content of a silent link is stored")
        assert tus.append(url, 5 * MIB, DATA[5 * MIB : 8 * MIB]).status == 204
        silent.send(bytes(MIB))
        assert Answer(silent.getresponse()).json["reason"] == "MEDIA_UPLOAD_ABORTED"
    reused = tus.ask(
        "POST", "/v1/users/eve/media?mediaId=f", Upload_Length=len(DATA), Upload_Metadata=metadata
    )
    assert (reused.status, reused.json["reason"]) == (409, "MEDIA_ID_REUSED")
    head = tus.ask("HEAD", url).headers
    assert (head["Upload-Offset"], head["Upload-Metadata"]) == (str(8 * MIB), metadata)
    assert head["Upload-Expires"].endswith("GMT")
    assert (site.gateway.ask("GET", url).status, site.admin.listed("eve").used_bytes) == (404, len(DATA))

    assert tus.append(url, 8 * MIB, DATA[8 * MIB :]).status == 204
    (media,) = site.admin.listed("eve").media
    assert (media.file_name, media.ref.mime_type) == ("ü.mp4", "video/mp4")
    assert media.ref.sha256 == hashlib.sha256(DATA).digest()
    assert media.expire_time.seconds - media.create_time.seconds == 3_600
    assert site.gateway.ask("GET", url).body == DATA
    assert tus.ask("HEAD", url).headers["Upload-Metadata"] == metadata
    assert (tus.offset(url), len(site.objects())) == (len(DATA), 3)
    assert [tus.ask(verb, url).status for verb in ("DELETE", "HEAD", "DELETE")] == [204, 404, 404]
    site.assert_empty("eve")


def test_terminating_an_upload_keeps_a_file_that_was_sent(site: MediaCluster) -> None:
    token = site.user("kim")
    tus = Tus(site.gateway, token)
    url = tus.create("kim", 1, "mediaId=f", Upload_Metadata=f"filetype YS9i,long {'A' * 4_000}")
    assert tus.append(url, 0, b"a").status == 204
    site.user("lou")
    message = {"messageId": "m", "userId": "lou", "contentType": "CONTENT_TYPE_IMAGE"}
    body = {"message": {**message, "media": {"uri": "kvraft://media/kim/f"}}}
    assert site.gateway.ask("POST", "/v1/messages", body, bearer(token)).status == 200
    assert (tus.ask("DELETE", url).status, site.admin.download("kim", "f")) == (400, b"a")
    assert tus.ask("HEAD", url).headers["Upload-Metadata"] == "filetype YS9i"
    assert site.admin.delete("kim", "f")
    site.assert_empty("kim")


def test_a_resumable_upload_is_checked_private_and_erased(site: MediaCluster) -> None:
    tus, other = Tus(site.gateway, site.user("ida")), Tus(site.gateway, site.user("jon"))
    endpoint = "/v1/users/ida/media"
    url, large = tus.create("ida", 10), tus.create("ida", FILE_MAX)
    checked = tus.create("ida", 2, f"sha256={hashlib.sha256(b'ab').hexdigest()}")
    assert tus.append(url, 0, b"abcde").status == tus.append(large, 0, b"x").status == 204
    for answer, status, reason in [
        (tus.ask("POST", endpoint, Upload_Length=FILE_MAX), 429, "MEDIA_QUOTA_EXCEEDED"),
        (tus.ask("POST", endpoint, Upload_Length=FILE_MAX + 1), 413, "MEDIA_TOO_LARGE"),
        (tus.ask("POST", endpoint, Upload_Defer_Length=1), 400, "INVALID_ARGUMENT"),
        (tus.ask("POST", endpoint, Upload_Length=1, Upload_Metadata="filename !"), 400, "INVALID_ARGUMENT"),
        (tus.ask("POST", url, b"f", X_HTTP_Method_Override="PATCH"), 415, "INVALID_ARGUMENT"),
        (tus.append(url, 4, b"e"), 409, "MEDIA_UPLOAD_ABORTED"),
        (tus.append(url, 5, b"too long"), 400, "MEDIA_SIZE_MISMATCH"),
        (tus.append(checked, 0, b"ba"), 400, "MEDIA_CHECKSUM_MISMATCH"),
        (tus.append(checked, 0, b"ab"), 404, "MEDIA_NOT_FOUND"),
        (other.append(url, 5, b"f"), 403, "FORBIDDEN"),
        (other.ask("DELETE", url), 403, "FORBIDDEN"),
        (other.ask("POST", endpoint, Upload_Length=1), 403, "FORBIDDEN"),
    ]:
        assert (answer.status, answer.json["reason"]) == (status, reason)
        assert answer.headers["Tus-Resumable"] == "1.0.0"
    assert (other.ask("HEAD", url).status, tus.offset(url)) == (403, 5)
    assert site.gateway.ask("POST", endpoint, None, {"Tus-Resumable": "0.2.2"}).status == 412
    assert "creation" in site.gateway.ask("OPTIONS", endpoint).headers["Tus-Extension"]
    assert (tus.ask("DELETE", large).status, tus.ask("HEAD", large).status) == (204, 404)
    assert site.admin.listed("ida").used_bytes == 10

    with tus.unfinished(url, 5, b""):
        erased = site.admin.admin.EraseUser(admin_pb2.EraseUserRequest(user_id="ida"), **site.admin.options)
    until(lambda: not site.admin.has_garbage(erased.erasure_id), "the erasure is complete")
    site.user("ida")
    site.assert_empty("ida")


def test_an_empty_file_is_stored(site: MediaCluster) -> None:
    token = site.user("hal")
    assert post(site.gateway, "hal", b"", "mediaId=plain", token).status == 200
    Tus(site.gateway, token).create("hal", 0, "mediaId=tus")
    for media_id in ("plain", "tus"):
        answer = site.gateway.ask("GET", f"/v1/users/hal/media/{media_id}/content")
        assert (answer.status, answer.body, site.admin.download("hal", media_id)) == (200, b"", b"")
        assert site.admin.delete("hal", media_id)
    site.assert_empty("hal")


def test_http_serves_ranges_and_grpc_passes_through_the_gateway(site: MediaCluster) -> None:
    token = site.user("ed")
    with grpc.insecure_channel(site.gateway.address) as channel:
        relayed = Stub(channel, token)
        first = first_request("ed", DATA, media_id="voice", mime_type="audio/webm;codecs=opus")
        with relayed.paused_upload(first, b"", DATA) as call:
            pass
        assert call.result().media.media_id == "voice"
        assert relayed.download("ed", "voice") == DATA
        assert refusal(relayed.upload, "ed", DATA * 2) == "MEDIA_TOO_LARGE"

    def get(verb: str = "GET", **headers: str) -> Answer:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        return site.gateway.ask(verb, "/v1/users/ed/media/voice/content", None, bearer(token) | named)

    size, etag = len(DATA), f'"{hashlib.sha256(DATA).hexdigest()}"'
    whole = get()
    assert (whole.status, whole.body, whole.headers["ETag"]) == (200, DATA, etag)
    assert (whole.headers["Content-Type"], whole.headers["Accept-Ranges"]) == ("audio/webm", "bytes")
    part = get(Range=f"bytes={4 * MIB - 1}-{4 * MIB}", If_Range=etag)
    assert (part.status, part.body) == (206, DATA[4 * MIB - 1 : 4 * MIB + 1])
    assert part.headers["Content-Range"] == f"bytes {4 * MIB - 1}-{4 * MIB}/{size}"
    assert get(Range="bytes=-3").body == get(Range=f"bytes={size - 3}-").body == DATA[-3:]
    beyond = get(Range=f"bytes={size}-")
    assert (beyond.status, beyond.headers["Content-Range"]) == (416, f"bytes */{size}")
    head = get("HEAD", Range="bytes=0-0", If_Range='"another"')
    assert (head.status, head.headers["Content-Length"], head.body) == (200, str(size), b"")
    assert get(If_None_Match=etag).status == 304
    assert site.gateway.ask("DELETE", "/v1/users/ed/media/voice", None, bearer(token)).json["deleted"]
    assert (get().status, get(If_None_Match=etag).status) == (404, 404)
    site.assert_empty("ed")


def test_a_message_shares_a_file_with_its_recipient_alone(site: MediaCluster) -> None:
    fay, gus, hal = (site.user(name) for name in ("fay", "gus", "hal"))
    page = b"<script>alert(1)</script>"
    ref = post(site.gateway, "fay", page, "mediaId=page", fay, Content_Type="text/html").json["media"]["ref"]
    path = "/v1/users/fay/media/page/content"

    def get(token: str, target: str = path) -> Answer:
        return site.gateway.ask("GET", target, None, bearer(token))

    def send(token: str, to: str) -> Answer:
        message = {"messageId": "m", "userId": to, "contentType": "CONTENT_TYPE_IMAGE", "media": ref}
        return site.gateway.ask("POST", "/v1/messages", {"message": message}, bearer(token))

    unknown = get(gus, path.replace("page", "none"))
    assert (unknown.status, get(gus).body) == (404, unknown.body)
    assert send(hal, "hal").json["reason"] == "MEDIA_NOT_FOUND"
    assert send(fay, "gus").status == 200
    assert (get(gus).body, get(hal).status, get(hal, f"{path}?viewerId=gus").status) == (page, 404, 403)
    assert (get("", f"{path}?viewerId=hal").status, get("").status) == (404, 200), "as a service"
    for verb, target in (("GET", "/v1/users/fay/media"), ("DELETE", "/v1/users/fay/media/page")):
        assert site.gateway.ask(verb, target, None, bearer(gus)).status == 403
    assert [get(each, "/v1/users/fay/media/page").json["media"]["references"] for each in (fay, gus)] == [
        1,
        0,
    ]

    issued = site.gateway.ask("POST", "/v1/tickets", None, bearer(gus))
    cookie = {"Authorization": "", "Cookie": issued.headers.get_all("Set-Cookie")[0].partition(";")[0]}
    shown = site.gateway.ask("GET", f"{path}?ticket={issued.json['ticket']}", None, cookie)
    assert (shown.body, shown.headers["Content-Type"]) == (page, "application/octet-stream")
    assert shown.headers["Content-Disposition"] == 'attachment; filename="page"'
    assert shown.headers["X-Content-Type-Options"] == "nosniff"
    assert shown.headers["Content-Security-Policy"].startswith("sandbox;")
    assert (
        site.gateway.ask("GET", f"/v1/users/gus/media?ticket={issued.json['ticket']}", None, cookie).status
        == 401
    )

    assert site.admin.findings() == []
    deletion = {"messageId": "m", "userId": "gus"}
    assert site.gateway.ask("POST", "/v1/messages:delete", deletion, bearer(fay)).status == 200
    assert get(gus).status == 404
    site.assert_empty("fay")


def test_named_file_is_forwarded_anonymously_and_deleted_with_its_last_message(site: MediaCluster) -> None:
    gateway, tokens = site.gateway, {each: site.user(each) for each in ("uploader", "fay", "gil")}
    for name in ("..", "a%2Fb", "a%0D%0Ab", "x%E2%80%AEgpj.exe", "x" * 256):
        refused = post(gateway, "uploader", b"memo", f"fileName={name}", tokens["uploader"])
        assert (refused.status, list(refused.json["violations"])) == (400, ["file_name"])
    query = "fileName=m%C3%A9mo%201.mp3"
    ref = post(gateway, "uploader", b"memo", query, tokens["uploader"], Content_Type="audio/mp3").json[
        "media"
    ]["ref"]
    for sender_id, user_id in (("uploader", "fay"), ("fay", "gil")):
        message = {"messageId": "m", "userId": user_id, "contentType": "CONTENT_TYPE_VOICE", "media": ref}
        request = {"message": message, "keepHistory": True}
        assert gateway.ask("POST", "/v1/messages", request, bearer(tokens[sender_id])).status == 200

    as_gil = bearer(tokens["gil"])
    history = gateway.ask("GET", "/v1/users/gil/history?peerId=fay", headers=as_gil)
    path = "/v1/users/{}/media/{}".format(
        *media_uris.parse(history.json["entries"][0]["message"]["media"]["uri"])
    )
    metadata, download = (gateway.ask("GET", each, headers=as_gil) for each in (path, f"{path}/content"))
    assert (metadata.json["media"]["fileName"], download.body) == ("mémo 1.mp3", b"memo")
    assert b"uploader" not in history.body + metadata.body
    disposition = "inline; filename=\"m_mo 1.mp3\"; filename*=UTF-8''m%C3%A9mo%201.mp3"
    assert download.headers["content-disposition"] == disposition

    for user_id, peer_id in (("gil", "fay"), ("fay", "gil"), ("fay", "uploader"), ("uploader", "fay")):
        assert site.admin.listed("uploader").used_files == 1
        clear = f"/v1/users/{user_id}/history:clear"
        assert gateway.ask("POST", clear, {"peerId": peer_id}, bearer(tokens[user_id])).status == 200
        until(lambda: gateway.ask("GET", path, headers=as_gil).status == 404, "gil has no access")
    until(lambda: not site.admin.listed("uploader").used_files, "the quota is freed")
    site.assert_empty("uploader")
