"""Reaches the nodes of a cluster: addresses, failover, TLS and tokens. Numbers are sections of docs/protocol.md."""

from __future__ import annotations

import argparse
import collections
import os
import re
import socket
import ssl
from pathlib import Path
from typing import Any, Iterable

import tidewire_wire as wire


class Security:
    """TLS, and a client certificate or a token (11).

    certs is a directory with ca.crt, and for mTLS also client.crt and client.key, or tls.crt and tls.key.
    """

    def __init__(self, certs: Path, token: str | None = None) -> None:
        self.credentials = b""
        if token is not None:
            parts = re.fullmatch(r"tw_([A-Z2-7]{8}_[A-Z2-7]{26,})_[A-Z2-7]{52}", token.strip())
            if not parts:  # the message omits the text, which may be a secret
                raise ValueError("this is not a token: `tidewire token create` prints one")
            self.credentials = parts[1].encode()
        self.by_host, self.by_uri = self._context(certs), self._context(certs)
        self.by_uri.check_hostname = False  # connect checks the URI instead

    @staticmethod
    def _context(certs: Path) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # verifies the chain, and trusts only ca.crt
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.set_alpn_protocols(["tidewire/1"])
        what = "ca.crt"
        try:
            context.load_verify_locations(certs / what)
            for name in ("client", "tls"):
                if (certs / f"{name}.crt").exists():
                    what = f"{name}.crt and {name}.key"
                    context.load_cert_chain(certs / f"{name}.crt", certs / f"{name}.key")
                    break
        except OSError as err:
            raise ValueError(f"cannot load {what} in {certs}: {err}") from None
        return context

    def connect(self, where: wire.Address) -> ssl.SSLSocket:
        """Accepts a node's certificate at any address, and another certificate of the CA only for its own host."""
        sock = self.by_uri.wrap_socket(_tcp(where), server_hostname=where[0])
        certificate: Any = sock.getpeercert()
        for kind, name in certificate.get("subjectAltName", ()):
            if kind == "URI" and name.startswith("tidewire://node/"):
                return sock
        sock.close()  # ssl can compare the host only during a handshake
        return self.by_host.wrap_socket(_tcp(where), server_hostname=where[0])


def _tcp(where: wire.Address) -> socket.socket:
    sock = socket.create_connection(where, timeout=5)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


class Dialer:
    """Connects to the nodes of one cluster: the seed addresses, and those that it learns."""

    def __init__(self, seeds: Iterable[wire.Address], software: str, security: Security | None = None) -> None:
        self.addresses = collections.deque(seeds)
        self.software, self.security = software, security
        self.cluster = bytes(16)  # any, until a node has answered (3)

    def learn(self, addresses: Iterable[wire.Address]) -> None:
        for where in addresses:
            if where not in self.addresses:
                self.addresses.appendleft(where)

    def connect(self, where: wire.Address | None = None) -> wire.Connection:
        """Without an address, each call takes the next node, so a retry gets past one that is down or partitioned."""
        if where is None:
            where = self.addresses[0]
            self.addresses.rotate(-1)
        try:
            sock = self.security.connect(where) if self.security else _tcp(where)
        except OSError as err:
            wire.check_tls(err)
            raise wire.Unreachable(*where, err) from None
        try:
            conn = wire.Connection(sock, self.software, self.cluster, self.security.credentials if self.security else b"")
        except BaseException:
            sock.close()
            raise
        self.cluster = conn.welcome.cluster
        return conn


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Adds the options that servers_of and security_of read."""
    parser.add_argument("--server", help="HOST:PORT of nodes, with commas (default TIDEWIRE_SERVER, or 127.0.0.1:7420)")
    parser.add_argument("--host", help="instead of --server")
    parser.add_argument("--port", type=int, help="instead of --server")
    parser.add_argument("--certs", help="directory with ca.crt, and for mTLS client.crt and client.key (default TIDEWIRE_CERTS)")
    parser.add_argument("--token-file", help="file with a token (default: the token in TIDEWIRE_TOKEN); needs --certs")


def servers_of(args: argparse.Namespace) -> list[wire.Address]:
    if args.host is not None or args.port is not None:
        if args.server is not None:
            raise ValueError("use either --server, or --host and --port")
        return [(args.host or "127.0.0.1", 7420 if args.port is None else args.port)]
    text = args.server if args.server is not None else os.environ.get("TIDEWIRE_SERVER") or "127.0.0.1"
    return [wire.address(one.strip()) for one in text.split(",")]


def security_of(args: argparse.Namespace) -> Security | None:
    if args.certs == "":
        raise ValueError("--certs is empty")
    certs, token = args.certs or os.environ.get("TIDEWIRE_CERTS"), os.environ.get("TIDEWIRE_TOKEN") or None
    if args.token_file is not None:
        try:
            token = Path(args.token_file).read_text(encoding="utf-8-sig")
        except OSError as err:  # the message omits the name, which may be the token itself
            raise ValueError(f"cannot read --token-file: {err.strerror}") from None
    if token is not None and not certs:
        raise ValueError("a token needs TLS: give --certs with a directory that has the cluster's ca.crt")
    return Security(Path(certs), token) if certs else None
