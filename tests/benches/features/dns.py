"""Looks names up from the network of a task, at the name server of that task."""

import ctypes
import re
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .bench import Bench
from .effects import require

LOOKUPS = 1000


def connect(pid: int) -> socket.socket:
    """Moves the calling thread into the network of a process, and returns a socket there."""
    with open(f"/proc/{pid}/ns/net") as namespace:
        require(ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0, "to enter the network of the task")
    server = re.findall(r"^nameserver (\S+)", Path(f"/proc/{pid}/root/etc/resolv.conf").read_text(), re.MULTILINE)[0]
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(5)
    client.connect((server, 53))
    return client


def time_lookups(bench: Bench, row: str, pid: int, names: list[str], addresses: int) -> None:
    with ThreadPoolExecutor(1) as thread:
        client = thread.submit(connect, pid).result()

    def look_up() -> str:
        for number in range(LOOKUPS):
            name = names[number % len(names)]
            labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
            # A question for IPv4 addresses, and an EDNS record that permits an answer of 4096 bytes.
            client.send(struct.pack("!6H", number, 0x100, 1, 0, 0, 1) + labels + struct.pack("!xHHxHH6x", 1, 1, 41, 4096))
            answered, _, _, found = struct.unpack_from("!4H", client.recv(4096))
            require(answered == number and found >= addresses, f"{addresses} addresses for {name}, but got {found}")
        return ""

    with client:
        bench.repeat(f"{LOOKUPS} DNS lookups, {row}", bench.clients[0], look_up, floor="version")
