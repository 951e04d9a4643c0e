"""A disk with a volatile write cache and injected errors. QEMU reaches it through the NBD protocol."""

import os
import random
import socket
import struct
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from . import host

SIZE = 1 << 30
SECTOR = 512
READ, WRITE, FLUSH = 0, 1, 3
EIO = 5
# The greeting of the old-style handshake, for a disk that accepts flushes.
GREETING = b"NBDMAGIC" + struct.pack(">QQI124x", 0x420281861253, SIZE, 0b101)
REQUEST = struct.Struct(">6xHQQI")
REPLY_MAGIC = 0x67446698
FORMAT_COMMANDS = {"ext4": "mkfs.ext4 -q -F -E nodiscard", "xfs": "mkfs.xfs -q -f -K"}


@dataclass(frozen=True)
class Request:
    kind: int
    offset: int
    length: int
    data: bytes


def write_some(file: int, writes: Sequence[Request], share: float) -> None:
    """Applies each sector of the writes with the probability `share`."""
    for write in writes:
        step = SECTOR if share < 1 else write.length
        for at in range(0, write.length, step):
            if random.random() < share:
                os.pwrite(file, write.data[at : at + step], write.offset + at)


class Disk:
    """The file `path` has what is durable. A second file also has the writes since the last flush."""

    def __init__(self, file_system: str) -> None:
        self.path, self.file_system = Path("durable.img"), file_system
        self.drive = "file=nbd+unix:///?socket=disk.socket,format=raw,werror=report,rerror=report"
        host.run(f"truncate --size={SIZE} {self.path} && {FORMAT_COMMANDS[file_system]} {self.path}")
        self.lock = threading.Lock()
        self.unflushed: list[Request] = []
        # Decides whether a request gets an I/O error.
        self.fails: Callable[[Request], bool] = lambda _: False
        # If this is a list, it receives the unflushed writes at each flush.
        self.flushes: list[list[Request]] | None = None
        self.durable = os.open(self.path, os.O_RDWR)
        self.cached = os.open("cached.img", os.O_RDWR | os.O_CREAT)
        self.power_on()
        listener = socket.socket(socket.AF_UNIX)
        listener.bind("disk.socket")
        listener.listen()
        threading.Thread(target=self.accept, args=[listener], daemon=True).start()

    def cut_power(self) -> None:
        """Keeps a random part of the unflushed sectors, and fails all further requests."""
        with self.lock:
            write_some(self.durable, self.unflushed, random.choice([0, 0.5, 0.9]))
            self.unflushed, self.is_on = [], False

    def power_on(self) -> None:
        with self.lock:
            host.run(f"cp --sparse=always {self.path} cached.img")
            self.fails, self.is_on = lambda _: False, True

    def accept(self, listener: socket.socket) -> None:
        while True:
            # A power cut ends the connection at any byte.
            with listener.accept()[0] as connection, suppress(OSError, struct.error):
                self.serve(connection)

    def serve(self, connection: socket.socket) -> None:
        connection.sendall(GREETING)
        stream = connection.makefile("rb")
        while True:
            kind, handle, offset, length = REQUEST.unpack(stream.read(REQUEST.size))
            request = Request(kind, offset, length, stream.read(length) if kind == WRITE else b"")
            with self.lock:
                data = self.execute(request) if self.is_on and not self.fails(request) else None
            connection.sendall(struct.pack(">IIQ", REPLY_MAGIC, EIO if data is None else 0, handle) + (data or b""))

    def execute(self, request: Request) -> bytes:
        if request.kind == READ:
            return os.pread(self.cached, request.length, request.offset)
        if request.kind == WRITE:
            os.pwrite(self.cached, request.data, request.offset)
            self.unflushed.append(request)
        elif request.kind == FLUSH:
            write_some(self.durable, self.unflushed, 1)
            if self.flushes is not None:
                self.flushes.append(self.unflushed)
            self.unflushed = []
        return b""
