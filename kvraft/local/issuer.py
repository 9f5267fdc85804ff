"""A JWT issuer for development. It stands in for the application's login service."""

from __future__ import annotations

import json
import time
from pathlib import Path

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

from kvraft.api import text_files
from kvraft.api.limits import DAY_MS
from kvraft.api.subjects import DEVELOPMENT_ISSUER
from kvraft.process.directories import create_directory
from kvraft.tls.authority import replace_file
from kvraft.tls.private_keys import new_key, parse_key, pem_of

NAME = DEVELOPMENT_ISSUER
AUDIENCE = "chat"
_ALGORITHM = "ES256"
_KEY_ID = "dev"
_KEY_FILE = Path("auth", "issuer-key.pem")


def jwks_of(key: ec.EllipticCurvePrivateKey, key_id: str) -> str:
    """Returns the public key as a JSON Web Key Set."""
    public = ECAlgorithm.to_jwk(key.public_key(), as_dict=True)
    return json.dumps({"keys": [{**public, "kid": key_id, "alg": _ALGORITHM, "use": "sig"}]})


class LocalIssuer:
    """Signs end-user tokens with a key that is stored in a local cluster's directory."""

    def __init__(self, directory: Path) -> None:
        """Loads the key. Raises OSError, ValueError."""
        path = directory / _KEY_FILE
        key = parse_key(text_files.read_key(path))
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError(
                f"{path} is not an EC private key; delete it, and `kvraft dev --auth` creates one"
            )
        self._key = key

    @staticmethod
    def exists(directory: Path) -> bool:
        """Returns whether the directory has a key."""
        return (directory / _KEY_FILE).exists()

    @classmethod
    def load_or_create(cls, directory: Path) -> LocalIssuer:
        """Generates the key unless it exists. Raises OSError, ValueError."""
        if not cls.exists(directory):
            create_directory(directory / _KEY_FILE.parent)
            replace_file(directory / _KEY_FILE, pem_of(new_key()))
        return cls(directory)

    @property
    def jwks(self) -> str:
        """The public key as a JSON Web Key Set."""
        return jwks_of(self._key, _KEY_ID)

    def mint(
        self,
        user_id: str,
        *,
        device_id: str = "",
        lifetime_s: float = 3_600,
        issued_s: float | None = None,
        login_s: float | None = None,
    ) -> str:
        """Returns a JWT for a user, or for one of the user's devices. It is valid for `lifetime_s` from
        `issued_s` (Unix time; default: now). `login_s` becomes its `auth_time`. Raises ValueError."""
        if not user_id:
            raise ValueError("the user ID is empty")
        if not 1 <= lifetime_s <= DAY_MS // 1_000:
            raise ValueError(f"the lifetime is {lifetime_s:g} s; it must be between 1 s and 24 hours")
        issued_s = int(time.time() if issued_s is None else issued_s)
        claims = {
            "iss": NAME,
            "aud": AUDIENCE,
            "sub": user_id,
            "iat": issued_s,
            "exp": issued_s + int(lifetime_s),
        }
        if device_id:
            claims["dev"] = device_id
        if login_s is not None:
            claims["auth_time"] = login_s
        return jwt.encode(claims, self._key, _ALGORITHM, headers={"kid": _KEY_ID})
