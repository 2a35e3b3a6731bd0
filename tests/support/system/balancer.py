"""A load balancer that lets a test switch clients from one gateway to another."""

import contextlib
import socket
import socketserver
import threading


class Balancer(socketserver.ThreadingTCPServer):
    """Sends each new connection to the gateway on `port`."""

    daemon_threads = True
    port = 0

    def finish_request(self, request, _):
        def pump(source, target):
            with contextlib.suppress(OSError):
                while chunk := source.recv(65_536):
                    target.sendall(chunk)
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)

        with socket.create_connection(("127.0.0.1", self.port)) as gateway:
            threading.Thread(target=pump, args=(request, gateway), daemon=True).start()
            pump(gateway, request)


def start_balancer(stack, port):
    balancer = stack.enter_context(Balancer(("127.0.0.1", 0), None))
    balancer.port = port
    threading.Thread(target=balancer.serve_forever, daemon=True).start()
    stack.callback(balancer.shutdown)
    return balancer
