"""The station and its sockets. The board talks only to itself, so any Wi-Fi network will do."""

import gc
import select
import socket
import time

import network

wlan = network.WLAN(network.STA_IF)
opened = []


def open_socket(kind=socket.SOCK_STREAM, port=None, may_reuse=False):
    link = socket.socket(socket.AF_INET, kind)
    opened.append(link)
    if may_reuse:
        link.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if port is not None:
        link.bind(("0.0.0.0", port))
    return link


def open_inbox(port, may_reuse=False):
    return open_socket(socket.SOCK_DGRAM, port, may_reuse)


def open_server(port, may_reuse=False):
    server = open_socket(port=port, may_reuse=may_reuse)
    server.listen(1)
    return server


def own_address(port):
    return wlan.ifconfig()[0], port


def connect_pair(port, may_reuse=False):
    """Returns the server, its end of a connection, and the client's end."""
    server, client = open_server(port, may_reuse), open_socket()
    for link in (server, client):
        link.settimeout(10)
    client.connect(own_address(port))
    opened.append(server.accept()[0])
    return server, opened[-1], client


def serve_and_close(port, may_reuse):
    server, served, client = connect_pair(port, may_reuse)
    served.close()
    client.recv(1)
    client.close()
    server.close()


def receive_with_timeout(link, timeout_s):
    link.settimeout(timeout_s)
    return [outcome(link.recv, 1), outcome(link.read, 1)]


def poll(link, timeout_ms=0, mask=select.POLLIN | select.POLLOUT):
    poller = select.poll()
    poller.register(link, mask)
    return [entry[1] for entry in poller.poll(timeout_ms)]


def clean_up():
    while opened:
        opened.pop().close()


@probe
def radio_at_boot():
    return [wlan.active(), wlan.isconnected(), wlan.status()]


@probe
def status_codes():
    return [network.STAT_IDLE, network.STAT_CONNECTING, network.STAT_GOT_IP, network.STAT_NO_AP_FOUND]


@probe
def join_while_off():
    return wlan.connect(*WIFI)


@probe
def disconnect_while_off():
    return wlan.disconnect()


@probe
def scan_while_off():
    return len(wlan.scan())


@probe
def switching_off_twice():
    return [wlan.active(False), wlan.active(False)]


@probe
def address_before_joining():
    wlan.active(True)
    return wlan.ifconfig()[0]


@probe
def disconnect_before_joining():
    return wlan.disconnect()


@probe
def signal_before_joining():
    return wlan.status("rssi")


@probe
def unknown_status():
    return wlan.status("nothing")


@probe
def usual_reconnects():
    return wlan.config("reconnects")


@probe
def too_long_hostname():
    return network.hostname("x" * 33)


@probe
def joining():
    wlan.connect(*WIFI)
    for _ in range(600):
        if not wlan.isconnected():
            time.sleep_ms(100)
    return [wlan.isconnected(), wlan.status()]


@probe
def numeric_address():
    return socket.getaddrinfo("127.0.0.1", 80)[0][-1]


@probe
def server_on_a_taken_port():
    open_server(7001)
    return open_socket(port=7001)


@probe
def second_server_with_reuse():
    open_server(7002, True)
    return open_server(7002, True)


@probe
def inbox_on_a_taken_port():
    open_inbox(7003)
    return [outcome(open_inbox, 7003), outcome(open_inbox, 7003, True)]


@probe
def second_inbox_with_reuse():
    open_inbox(7004, True)
    return open_inbox(7004, True)


@probe
def server_and_inbox_on_one_port():
    open_server(7005)
    return open_inbox(7005)


@probe
def port_of_a_closed_server():
    open_server(7006).close()
    return open_server(7006)


@probe
def port_of_a_server_that_has_served():
    serve_and_close(7007, False)
    return open_server(7007)


@probe
def port_of_a_server_that_has_served_with_reuse():
    serve_and_close(7008, True)
    return open_server(7008, True)


@probe
def port_after_the_client_has_closed_first():
    server, served, client = connect_pair(7021)
    client.close()
    served.recv(1)
    served.close()
    server.close()
    time.sleep_ms(500)
    return open_server(7021)


@probe
def port_of_a_dropped_server():
    open_server(7009)
    opened.clear()
    for _ in range(3):
        open_server(7022).close()  # which also wipes out what the stack remembers of the other
        gc.collect()
    return open_server(7009)


@probe
def any_free_port():
    open_inbox(0)
    return open_inbox(0)


@probe
def inbox_that_times_out():
    return receive_with_timeout(open_inbox(7010), 0.2)


@probe
def text_of_a_timeout():
    inbox = open_inbox(7010)
    inbox.settimeout(0.2)
    try:
        return inbox.recv(1)
    except OSError as error:
        return [str(error), error.errno, type(error).__name__]


@probe
def inbox_with_a_short_timeout():
    return receive_with_timeout(open_inbox(7010), 0.05)


@probe
def inbox_that_does_not_block():
    return receive_with_timeout(open_inbox(7010), 0)


@probe
def stream_that_times_out():
    return receive_with_timeout(connect_pair(7011)[2], 0.2)


@probe
def stream_with_a_short_timeout():
    return receive_with_timeout(connect_pair(7012)[2], 0.05)


@probe
def stream_that_does_not_block():
    return receive_with_timeout(connect_pair(7013)[2], 0)


@probe
def server_without_a_visitor():
    server = open_server(7014)
    return [server.settimeout(timeout_s) or outcome(server.accept) for timeout_s in (0, 0.05, 0.2)]


@probe
def stream_that_ends_early():
    _, served, client = connect_pair(7015)
    served.write(b"ab")
    served.close()
    return [outcome(client.read, 5), outcome(client.recv, 1), outcome(client.readline)]


@probe
def stream_that_stalls_midway():
    _, served, client = connect_pair(7023)
    served.write(b"ab")
    poll(client, 10000, select.POLLIN)
    client.settimeout(0.2)
    return client.read(5)


@probe
def refused_connection():
    return open_socket().connect(own_address(7016))


@probe
def connection_that_does_not_block():
    open_server(7017)
    client = open_socket()
    client.setblocking(False)
    return [outcome(client.connect, own_address(7017)), poll(client, 10000)]


@probe
def connecting_twice():
    return connect_pair(7018)[2].connect(own_address(7018))


@probe
def unconnected_stream():
    link = open_socket()
    link.settimeout(0.2)
    return [outcome(link.recv, 1), outcome(link.send, b"x")]


@probe
def closed_socket():
    link = open_socket()
    link.close()
    return [
        outcome(link.recv, 1),
        outcome(link.send, b"x"),
        outcome(link.bind, ("0.0.0.0", 7024)),
        link.close(),
        link.fileno(),
    ]


@probe
def polling_a_closed_socket():
    link = open_socket()
    link.close()
    return poll(link)


@probe
def datagram_longer_than_the_buffer():
    inbox = open_inbox(7019)
    inbox.settimeout(10)
    for data in (b"first", b"second"):
        inbox.sendto(data, own_address(7019))
    return [outcome(inbox.recv, 2), outcome(inbox.recv, 9)]


@probe
def datagrams_that_a_socket_keeps():
    inbox = open_inbox(7020)
    for _ in range(10):
        inbox.sendto(b"x", own_address(7020))
        time.sleep_ms(20)
    time.sleep(2)
    inbox.settimeout(0.2)
    return [outcome(inbox.recv, 1) for _ in range(10)].count("b'x'")


@probe
def sockets_without_end():
    results = [outcome(open_socket) for _ in range(20)]
    return [results.count("an object"), results[-1]]


@probe
def dropped_sockets():
    for _ in range(30):
        socket.socket()


@probe
def leaving_the_network():
    global former_address
    former_address = own_address(7025)
    client = connect_pair(7025)[2]
    wlan.disconnect()
    time.sleep(1)
    return [wlan.isconnected(), wlan.ifconfig()[0], outcome(client.send, b"x")]


@probe
def connection_without_a_network():
    return open_socket().connect(former_address)


@probe
def datagram_without_a_network():
    return open_inbox(7026).sendto(b"x", former_address)


@probe
def name_without_a_network():
    return socket.getaddrinfo("probe.invalid", 80)


@probe
def server_without_a_network():
    return open_server(7027)
