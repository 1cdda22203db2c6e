#!/usr/bin/python3
"""A web server on txi2p, which serves one page.

    txi2p_server.py PORT KEYFILE PAGE

Needs Debian's python3-txi2p-tahoe.
"""

# mypy: disable-error-code="import-not-found, import-untyped, misc"

import sys

from twisted.internet import defer, endpoints, protocol, task
from twisted.protocols.basic import LineReceiver
from txi2p.sam.endpoints import SAMI2PStreamServerEndpoint

PORT, KEYFILE, PAGE = sys.argv[1:]


class Page(LineReceiver):
    """Answers a request when its header has ended."""

    def lineReceived(self, line: bytes) -> None:
        if not line:
            self.transport.write(f"HTTP/1.0 200 OK\r\nContent-Length: {len(PAGE)}\r\n\r\n{PAGE}".encode())
            self.transport.loseConnection()


async def main(reactor: object) -> None:
    bridge = endpoints.TCP4ClientEndpoint(reactor, "127.0.0.1", int(PORT))
    await SAMI2PStreamServerEndpoint.new(bridge, KEYFILE).listen(protocol.Factory.forProtocol(Page))
    await defer.Deferred()


task.react(main)
