"""The subscriptions that browsers give to apps."""

from __future__ import annotations

import base64
import json

import pytest

from kvraft.push.webpush import _Subscription

PUBLIC_KEY, SECRET = b"\4" + b"\xfb\xff" * 32, b"\xfb\xff" * 8
"""Their Base64 has both characters in which the alphabets differ."""


@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
@pytest.mark.parametrize("padding", ["", "="], ids=["padded", "unpadded"])
def test_keys_are_read_in_both_alphabets(encode, padding: str) -> None:
    keys = {"p256dh": PUBLIC_KEY, "auth": SECRET}
    encoded = {name: encode(key).decode().rstrip(padding) for name, key in keys.items()}
    found = _Subscription.parse(json.dumps({"endpoint": "https://push.example.org/1", "keys": encoded}))
    assert (found.public_key, found.secret) == (PUBLIC_KEY, SECRET)
