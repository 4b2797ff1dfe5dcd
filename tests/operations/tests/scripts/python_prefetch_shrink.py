def ran():
    if not os.path.exists("ran"):
        return []
    with open("ran") as file:
        return [line.split() for line in file]


def shrink():
    with app.connection_for_write() as connection:
        channel = connection.default_channel
        channel.tx_select()
        producer = app.amqp.Producer(channel)
        for number in range(600):
            step.apply_async((number, number == 300), producer=producer)
        channel.tx_commit()
    await_(lambda: len(ran()) > 300 and prefetch() == 4)
    open("go", "w").close()
    await_(lambda: len(ran()) >= 600 and depth() == 0)
    numbers = sorted(int(number) for number, _ in ran())
    assert numbers == list(range(600)), numbers
    return any(redelivered == "1" for _, redelivered in ran())


assert prefetch() == 4
for _attempt in range(5):
    await_(grown)
    if shrink():
        break
    os.remove("ran")
    os.remove("go")
else:
    raise AssertionError("nothing was given back")
