from proj import add, app

add.apply_async((2, 3), task_id="good")
app.send_task("proj.gone", task_id="gone")
add.apply_async((1, 1), task_id="late", expires=-9)
with app.connection_for_write() as connection:
    producer = connection.Producer()
    producer.publish({"no": "task"}, routing_key="celery", headers={"mine": "own"}, serializer="json")
    producer.publish(
        [[], {}, {}],
        routing_key="celery",
        serializer="json",
        headers={"mine": "bad", "task": "proj.add", "id": "bad", "eta": 5},
    )
