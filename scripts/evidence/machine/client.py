"""A client of the JSON API, and writers that check afterwards that no acknowledged write is lost or changed."""

import base64
import hashlib
import http.client
import itertools
import json
import os
import random
import ssl
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

from .host import Failure, expect, until

Json = dict[str, Any]

LEDGER = "/app/ledger/"
VALUES = "/app/values/"


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def digest(value: bytes) -> bytes:
    return hashlib.sha256(value).hexdigest().encode()


@dataclass
class Client:
    """Each call opens a new connection to one of the addresses."""

    addresses: Sequence[str]
    port: int = 2379
    tls: ssl.SSLContext | None = None
    login: Json | None = None
    token: str = ""

    def send(self, path: str, body: Json | None, timeout: float) -> Json:
        address = random.choice(self.addresses)
        connection = (
            http.client.HTTPSConnection(address, self.port, timeout=timeout, context=self.tls)
            if self.tls
            else http.client.HTTPConnection(address, self.port, timeout=timeout)
        )
        headers = {"Authorization": self.token} if self.token else {}
        try:
            with closing(connection):
                connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                text = response.read()
        except http.client.HTTPException as error:
            raise Failure(f"{path}: {error!r}") from error
        if response.status == http.HTTPStatus.UNAUTHORIZED:
            self.token = ""
        expect(response.status == http.HTTPStatus.OK, f"{path}: {text!r}")
        return dict(json.loads(text))

    def call(self, route: str, body: Json, timeout: float = 30) -> Json:
        if self.login and not self.token:
            self.token = self.send("/v3/auth/authenticate", self.login, timeout)["token"]
        return self.send(f"/v3/{route}", body, timeout)

    def put(self, pairs: dict[str, bytes]) -> int:
        """Writes the pairs in one transaction, and returns its revision."""
        puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key, value in pairs.items()]
        return int(self.call("kv/txn", {"success": puts}, timeout=10)["header"]["revision"])

    def scan(self, prefix: str) -> Iterator[tuple[str, int, bytes]]:
        """Yields the key, the revision and the value of each key below a prefix that ends in a slash."""
        start: str | None = prefix
        while start:
            page = self.call("kv/range", {"key": encode(start), "range_end": encode(prefix[:-1] + "0"), "limit": 500})
            for pair in page.get("kvs", []):
                key = base64.b64decode(pair["key"]).decode()
                yield key, int(pair["mod_revision"]), base64.b64decode(pair.get("value", ""))
            start = key + "\0" if page.get("more") else None

    def wait_until_ready(self) -> None:
        until("a linearizable read", lambda: self.call("kv/range", {"key": encode(LEDGER)}, 10), pause=0.2)

    def cluster_version(self) -> str:
        return str(self.send("/version", None, 30)["etcdcluster"])


class Audit:
    """Each write overwrites one of a few values, and records that value's hash under a new key of a ledger."""

    def __init__(self, client: Client, sizes: Sequence[int] = (100, 3000), pause: float = 0.5) -> None:
        self.client, self.sizes, self.pause = client, sizes, pause
        self.numbers = itertools.count()
        self.acknowledged: dict[str, tuple[int, bytes]] = {}
        self.errors: list[Exception] = []

    @contextmanager
    def writing(self, writers: int = 2) -> Iterator[None]:
        stop = threading.Event()
        threads = [threading.Thread(target=self.write_until, args=[stop], daemon=True) for _ in range(writers)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
        for thread in threads:
            thread.join()

    def write_until(self, stop: threading.Event) -> None:
        while not stop.wait(self.pause):
            number, value = next(self.numbers), os.urandom(random.choice(self.sizes))
            key = f"{LEDGER}{number}"
            try:
                revision = self.client.put({key: digest(value), f"{VALUES}{number % 40}": value})
                self.acknowledged[key] = revision, digest(value)
            except (Failure, OSError) as error:
                self.errors.append(error)
                time.sleep(0.2)

    def wait_for_writes(self, count: int) -> None:
        goal = len(self.acknowledged) + count
        until(f"{count} acknowledged writes", lambda: len(self.acknowledged) >= goal, pause=0.01)

    def write(self, count: int) -> None:
        with self.writing():
            self.wait_for_writes(count)

    def damaged_keys(self, client: Client | None = None) -> list[str]:
        """Returns the acknowledged keys that are missing or changed, and the values that differ from the ledger."""
        reader = client or self.client
        reader.wait_until_ready()
        # The values are read first, so that the ledger also has a write that commits late.
        values = until("the values", lambda: [list(reader.scan(VALUES))])[0]
        ledger = until("the ledger", lambda: [{key: (at, value) for key, at, value in reader.scan(LEDGER)}])[0]
        hashes = dict(ledger.values())
        changed = [key for key, at, value in values if hashes.get(at) != digest(value)]
        return changed + [key for key, written in self.acknowledged.items() if ledger.get(key) != written]

    def verify(self, client: Client | None = None) -> None:
        expect(bool(self.acknowledged), "no write was acknowledged")
        damaged = self.damaged_keys(client)
        expect(not damaged, f"{len(damaged)} keys are lost or changed: {damaged[:10]}")

    def summary(self) -> str:
        return f"{len(self.acknowledged):,} acknowledged writes, none lost"
