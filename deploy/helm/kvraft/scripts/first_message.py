"""`helm test`: the gateway refuses an anonymous write, and carries a message between two users with JWTs."""

import base64
import json
import os
import sys
import time
import urllib.error
import urllib.request
import uuid
from http import HTTPStatus
from typing import Any

import jwt

SENDER, RECIPIENT = "helm-test-ann", "helm-test-bob"
TIMEOUT_S = 120


def token_of(user: str) -> str:
    """Signs a token, as a login service does."""
    now = int(time.time())
    claims = {"iss": os.environ["ISSUER"], "aud": os.environ["AUDIENCE"], "sub": user}
    claims_with_times = {**claims, "iat": now, "auth_time": now, "exp": now + 600}
    es256 = jwt.get_algorithm_by_name("ES256")
    key = jwt.PyJWK(es256.to_jwk(es256.prepare_key(os.environ["SIGNING_KEY"]), as_dict=True))
    return jwt.encode(claims_with_times, key, "ES256", headers={"kid": "1"})


def call(user: str, method: str, path: str, body: object = None, *, expected: int = HTTPStatus.OK) -> Any:
    """Returns the response. Retries, because the release may still be starting."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while True:
        headers = {"Authorization": f"Bearer {token_of(user)}"} if user else {}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(os.environ["GATEWAY"] + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                status, text = response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            status, text = error.code, error.read().decode()
        except OSError as error:
            status, text = 0, str(error)
        if status == expected:
            return json.loads(text)
        if status == HTTPStatus.OK or time.monotonic() > deadline_s:
            sys.exit(
                f"{method} {path} as {user or 'an anonymous caller'} gave {status}, not {expected}: {text}"
            )
        time.sleep(1)


def send_and_receive() -> None:
    """Leaves the two users, with empty queues."""
    for user in (SENDER, RECIPIENT):
        call(user, "PUT", f"/v1/users/{user}/devices/phone", {})
    message_id, queue = str(uuid.uuid4()), f"/v1/users/{RECIPIENT}/devices/phone/messages"
    content = {"contentType": "CONTENT_TYPE_TEXT", "payload": base64.b64encode(b"hello").decode()}
    call(
        SENDER, "POST", "/v1/messages", {"message": {"messageId": message_id, "userId": RECIPIENT, **content}}
    )
    while deliveries := call(RECIPIENT, "GET", f"{queue}?wait=20s").get("deliveries"):
        call(RECIPIENT, "POST", f"{queue}:acknowledge", {"throughSeq": deliveries[-1]["seq"]})
        for message in (each["message"] for each in deliveries):
            if message.get("messageId") == message_id:
                text = base64.b64decode(message["payload"]).decode()
                print(f"{RECIPIENT} received from {message['senderId']}: {text}")
                return
    sys.exit("the message did not arrive")


def main() -> None:
    """Without the signing key, it can only check the refusal."""
    call("", "DELETE", "/v1/keys/helm-test", expected=HTTPStatus.UNAUTHORIZED)
    print("an anonymous write was refused")
    if "SIGNING_KEY" in os.environ:
        send_and_receive()
    else:
        print("no message was sent, because only your issuer can sign tokens")


if __name__ == "__main__":
    main()
