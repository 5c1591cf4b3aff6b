"""A framework's credentials and TLS settings."""

import base64
import json
import os
import socket
import ssl
from dataclasses import dataclass, field
from typing import Dict, Mapping, Optional, Tuple

from mezzo import local_server
from mezzo.errors import IdentityError

#: The host name in the master certificates that `mezzo certs master` creates.
MASTER_NAME = "master.mezzo"


@dataclass(frozen=True)
class Identity:
    """Credentials and certificates. The default is an anonymous, unencrypted connection.

    The files are read on each use, so they may be replaced at any time.
    """

    #: Principal and secret for HTTP basic authentication.
    principal: Optional[str] = None
    secret: Optional[str] = field(default=None, repr=False)
    #: Path of a file with a JWT, as an alternative to a principal and secret.
    token_file: Optional[str] = None
    #: Path of the CA certificates that verify masters, in PEM format. Enables TLS.
    tls_ca: Optional[str] = None
    #: Paths of the framework's own certificate and its private key, PEM.
    tls_cert: Optional[str] = None
    tls_key: Optional[str] = None
    #: Name that the certificate of each master must have.
    tls_master_name: str = MASTER_NAME

    def __post_init__(self) -> None:
        if (self.principal is None) != (self.secret is None):
            raise IdentityError("principal and secret must be set together")
        if self.principal is not None and self.token_file is not None:
            raise IdentityError("give a principal with its secret or a token, not both")
        if (self.tls_cert is None) != (self.tls_key is None):
            raise IdentityError("tls_cert and tls_key must be set together")
        if self.tls_cert is not None and self.tls_ca is None:
            raise IdentityError("tls_cert and tls_key require tls_ca, which enables TLS")

    @classmethod
    def from_environment(cls, variables: Optional[Mapping[str, str]] = None) -> "Identity":
        """Reads the variables that the command `mezzo` reads: `MEZZO_CREDENTIAL`, `MEZZO_TOKEN`,
        `MEZZO_TLS_CA`, `MEZZO_TLS_CERT`, `MEZZO_TLS_KEY` and `MEZZO_TLS_MASTER_NAME`.

        Raises `IdentityError` if they contradict each other or the credential cannot be read.
        """
        variables = os.environ if variables is None else variables
        credential = variables.get("MEZZO_CREDENTIAL")
        principal, secret = _read_credential(credential) if credential else (None, None)
        return cls(
            principal=principal,
            secret=secret,
            token_file=variables.get("MEZZO_TOKEN") or None,
            tls_ca=variables.get("MEZZO_TLS_CA") or None,
            tls_cert=variables.get("MEZZO_TLS_CERT") or None,
            tls_key=variables.get("MEZZO_TLS_KEY") or None,
            tls_master_name=variables.get("MEZZO_TLS_MASTER_NAME") or MASTER_NAME,
        )

    def headers(self) -> Dict[str, str]:
        """Returns the authentication headers for a request."""
        if self.principal is not None:
            pair = f"{self.principal}:{self.secret}".encode()
            return {"Authorization": f"Basic {base64.b64encode(pair).decode()}"}
        if self.token_file is not None:
            return {"Authorization": f"Bearer {_read(self.token_file).strip()}"}
        return {}

    def secure(self, connection: socket.socket) -> socket.socket:
        """Wraps a connection to a master in TLS, if TLS is enabled.

        Without TLS, checks that no other local user has taken the master's port before a secret
        is sent. Raises `OSError` if the master cannot be verified.
        """
        if self.tls_ca is None:
            if self.headers():
                local_server.check(connection)
            return connection
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            context.load_verify_locations(self.tls_ca)
            if self.tls_cert is not None:
                context.load_cert_chain(self.tls_cert, self.tls_key)
        except OSError as error:
            files = ", ".join(filter(None, (self.tls_ca, self.tls_cert, self.tls_key)))
            raise IdentityError(f"could not load the TLS files {files}: {error}") from error
        return context.wrap_socket(connection, server_hostname=self.tls_master_name)


@dataclass(frozen=True)
class ExecutorToken:
    """The token that authenticates an executor to its agent. The connection does not use TLS."""

    token: Optional[str] = field(repr=False)

    def headers(self) -> Dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def secure(self, connection: socket.socket) -> socket.socket:
        if self.token:
            local_server.check(connection)
        return connection


def _read_credential(path: str) -> Tuple[str, str]:
    expected = f'{path} must contain {{"principal": "...", "secret": "..."}}'
    try:
        credential = json.loads(_read(path))
        pair = credential["principal"], credential["secret"]
    except (ValueError, KeyError, TypeError):
        # Omit the cause, which could quote the secret.
        raise IdentityError(expected) from None
    if not all(isinstance(part, str) and part for part in pair) or ":" in pair[0]:
        raise IdentityError(f"{expected}, with non-empty strings and no colon in the principal")
    return pair


def _read(path: str) -> str:
    try:
        with open(path, encoding="utf-8") as file:
            return file.read()
    except (OSError, UnicodeDecodeError) as error:
        raise IdentityError(f"cannot read {path}: {error}") from error
