from datetime import timedelta
from zoneinfo import ZoneInfo

from celery.schedules import BaseSchedule, crontab, schedule

app.conf.timezone = "Asia/Kolkata"


class Slow(BaseSchedule):
    def is_due(self, last_run_at):
        return self.now() - last_run_at > timedelta(seconds=0.5), 0.1


class Raises(BaseSchedule):
    def is_due(self, last_run_at):
        raise ValueError("no calendar")


add("own class", Slow())
add("relative", schedule(timedelta(seconds=1), relative=True))
add("daily", crontab(minute=30, hour=7, day_of_week="mon-fri"))
add("by nowfun", crontab(minute=0, hour=9, nowfun=lambda: datetime.now(ZoneInfo("Asia/Tokyo"))))
add("raises", Raises())
add("no schedule", "often")
add("no interval", 0)
add("unknown field", 1, every=2)
add("not json", 0.5, args=[object()])
add("no exchange", 0.5, options={"exchange": "missing", "routing_key": "key", "exchange_type": "topic", "declare": []})


@app.on_after_finalize.connect
def later(sender, **_):
    sender.add_periodic_task(0.5, tick.s("added"))


@signals.beat_init.connect
def at_the_start(sender, **_):
    sender.scheduler.add(name="of beat_init", task="tick", schedule=0.5, args=["of beat_init"])
