import sys

from kombu import Connection

path, *orders = sys.argv[1:]
with Connection("sqla+sqlite:///" + path) as connection:
    queue = connection.SimpleQueue("q")
    for order in orders:
        what, _, number = order.partition(" ")
        if what == "put":
            for i in range(int(number)):
                queue.put({"number": i}, headers={"h": [1, None, "ü"]}, priority=i % 3)
        elif what == "get":
            for _ in range(int(number)):
                message = queue.get(timeout=30)
                print(message.body if isinstance(message.body, str) else message.body.decode(), message.headers)
                message.ack()
        else:
            print(queue.qsize())
    queue.close()
