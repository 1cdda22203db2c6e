"""For another mode, a cluster of separate processes: a backend in Python.

It answers raw datagrams in capitals, on Onelease routers.
It needs only the standard library. See docs/other-modes/roles.md and docs/sam-extension.md.
"""

import argparse
import asyncio
import itertools
import logging
import secrets
import shlex
import ssl
from pathlib import Path

PING_INTERVAL = 0.5  # seconds; a backend that is silent for 2 s gets nothing new
TIMEOUT = 5.0
RETRY_DELAY = 0.25

log = logging.getLogger("shout")


def tls_context(directory: Path) -> ssl.SSLContext:
    """Trust only the cluster's CA. Its certificates name roles, not hosts."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(directory / "ca.crt")
    context.load_cert_chain(directory / "node.crt", directory / "node.key")
    return context


def require_backend(writer: asyncio.StreamWriter) -> None:
    """Check that the server is onelease://CLUSTER/backend/NAME."""
    names = writer.get_extra_info("peercert").get("subjectAltName", ())
    if not any(kind == "URI" and uri.split("/")[3:4] == ["backend"] for kind, uri in names):
        raise ConnectionError("the server is not a backend")


async def read_line(reader: asyncio.StreamReader) -> tuple[str, dict[str, str]]:
    """Return the next command and its options. Raise if it reports an error."""
    words = shlex.split((await asyncio.wait_for(reader.readuntil(), TIMEOUT)).decode())
    options = dict(word.split("=", 1) for word in words if "=" in word)
    if options.get("RESULT", "OK") != "OK":
        raise ConnectionError(options.get("MESSAGE", options["RESULT"]))
    return " ".join(words[:2]), options


async def keep_alive(writer: asyncio.StreamWriter) -> None:
    while not writer.is_closing():
        writer.write(b"PING\n")
        await asyncio.sleep(PING_INTERVAL)


async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while True:
        command, options = await read_line(reader)
        if command != "RAW RECEIVED":
            continue
        data = await asyncio.wait_for(reader.readexactly(int(options["SIZE"])), TIMEOUT)
        if sender := options.get("SENDER"):  # an anonymous one cannot be answered
            line = f"RAW SEND DESTINATION={sender} TO_PORT={options['FROM_PORT']} SIZE={len(data)}\n"
            writer.write(line.encode() + data.upper())
            await asyncio.wait_for(writer.drain(), TIMEOUT)


async def serve(address: tuple[str, int], context: ssl.SSLContext, name: str, port: int) -> None:
    """Serve until the connection fails. Only the owner accepts it."""
    reader, writer = await asyncio.wait_for(asyncio.open_connection(*address, ssl=context), TIMEOUT)
    try:
        require_backend(writer)
        writer.write(b"HELLO VERSION MIN=3.3 MAX=3.3\n")
        await read_line(reader)
        writer.write(
            f"SESSION CREATE STYLE=RAW ID={secrets.token_hex(8)} DESTINATION=TRANSIENT"
            f" BACKEND={name} FROM_PORT={port} SEND_PEERS=true\n".encode()
        )
        await read_line(reader)
        log.info("attached to %s:%d", *address)
        await asyncio.gather(answer(reader, writer), keep_alive(writer))
    finally:
        writer.close()


def host_port(text: str) -> tuple[str, int]:
    host, port = text.rsplit(":", 1)
    return host.strip("[]"), int(port)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dir", type=Path, required=True, help="made by onelease cluster join")
    parser.add_argument("--name", required=True, help="the backend's name, as it was invited")
    parser.add_argument("--port", type=int, default=7, help="I2P port (default 7)")
    parser.add_argument("owners", type=host_port, nargs="+", metavar="HOST:PORT", help="each backend's --sam")
    args = parser.parse_args()
    try:
        context = tls_context(args.dir)
    except OSError as error:
        parser.error(f"--dir {args.dir}: {error}")
    logging.basicConfig(level=logging.INFO)
    for address in itertools.cycle(args.owners):
        try:
            await serve(address, context, args.name, args.port)
        except (OSError, EOFError) as error:
            log.warning("%s:%d: %r", *address, error)
        await asyncio.sleep(RETRY_DELAY)


if __name__ == "__main__":
    asyncio.run(main())
