"""Tokens and JWTs that the extension accepts."""

import base64
import hashlib
import hmac
import json
import time

from support.grid import Grid

JWT_SECRET = 32 * b"k"


def accept_tokens(grid: Grid, *names: str) -> None:
    """Each token equals its name."""
    new = grid.folder / "tokens.new"
    new.write_text("".join(f"{name} {hashlib.sha256(name.encode()).hexdigest()}\n" for name in names))
    new.replace(grid.folder / "tokens")


def accept_jwts(grid: Grid, *other_keys: object, **settings: object) -> None:
    key = {"kty": "oct", "alg": "HS256", "k": base64url(JWT_SECRET)}
    (grid.folder / "keys.json").write_text(json.dumps({"keys": [key, *other_keys]}))
    extensions = grid.of_role("extension")
    grid.configure(*extensions, jwt={"keys": "keys.json", "issuer": "login", "audience": "grid", **settings})


def jwt(seconds: float, subject: str = "ann", **others: object) -> str:
    """Returns a token that expires after this time. The extension accepts it for another minute."""
    claims = {"sub": subject, "iss": "login", "aud": "grid", "exp": int(time.time() + seconds), **others}
    signed = ".".join(base64url(json.dumps(part).encode()) for part in [{"alg": "HS256"}, claims])
    return f"{signed}.{base64url(hmac.digest(JWT_SECRET, signed.encode(), 'sha256'))}"


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
