//! Scheduler classes of other packages.

use celeriac_testkit::{Process, Signal, eventually, redis};

use super::{LEADING, STANDING_BY, count, on_rabbitmq, on_redis};
use crate::project::{DEADLINE, Program, start, stop};

const DJANGO: &str = "
import django
from django.conf import settings
database = {'ENGINE': 'django.db.backends.sqlite3', 'NAME': os.environ.get('DATABASE', 'django.db'), 'OPTIONS': {'timeout': 100}}
settings.configure(INSTALLED_APPS=['django_celery_beat'], DATABASES={'default': database}, USE_TZ=True, TIME_ZONE='UTC')
django.setup()
from django_celery_beat.models import CrontabSchedule, IntervalSchedule, PeriodicTask
app.conf.beat_scheduler = 'django'
app.conf.beat_max_loop_interval = 0.2
";

const MIGRATE: &str = "
from datetime import timedelta
from django.core.management import call_command
call_command('migrate', verbosity=0)
def create(name, seconds, **fields):
    interval = IntervalSchedule.objects.create(every=seconds, period='seconds')
    PeriodicTask.objects.create(name=name, task='tick', args=json.dumps([name]), interval=interval, **fields)
create('often', 1)
create('hourly', 3600, last_run_at=app.now() - timedelta(hours=2))
";

fn wait_for_sends(beat: &Process, more: usize) {
    let sends = || beat.log().matches("Sending due task often").count();
    let wanted = sends() + more;
    eventually(DEADLINE, "more runs", || (sends() >= wanted).then_some(()));
}

#[test]
fn django_celery_beat_runs_two_instances() {
    for project in [on_redis(DJANGO), on_rabbitmq(DJANGO)] {
        project.in_app(MIGRATE);
        let (first, second) = (project.beat(LEADING), project.beat(STANDING_BY));
        wait_for_sends(&first, 2);
        assert!(!second.log().contains("Sending due task"), "{}", second.log());
        // An outage of the lease alone: a frozen Python could hold the lock of the database.
        let all = celeriac_testkit::Marked::find("CELERY_BROKER_URL", &project.broker);
        let messenger = all.iter().find(|process| process.parent == first.id()).unwrap();
        messenger.signal(Signal::STOP);
        wait_for_sends(&second, 2);
        messenger.signal(Signal::CONT);
        first.wait_for_line(STANDING_BY, DEADLINE);
        stop(&second);
        wait_for_sends(&first, 2);
        stop(&first);
        let code =
            "print(*(PeriodicTask.objects.get(name=name).total_run_count for name in ('often', 'hourly')))";
        let counted: Vec<u64> = project.in_app(code).split(' ').map(|count| count.parse().unwrap()).collect();
        let messages = project.drain();
        // The freeze may have come between a message and the answer that it was sent.
        assert!(
            (counted[0]..=counted[0] + 1).contains(&count(&messages, "often")),
            "{counted:?} {messages:?}"
        );
        assert_eq!([count(&messages, "hourly"), counted[1]], [1, 1]);
        let refused = project.line(Program::Celeriac, "schedule pause often").output().unwrap();
        assert!(
            String::from_utf8_lossy(&refused.stderr).contains("DatabaseScheduler keeps the entries of proj")
        );
    }
}

#[test]
fn django_projects_with_different_databases_both_run() {
    let project = on_redis(DJANGO);
    project.in_app(MIGRATE);
    let folder = project.dir.path();
    std::fs::copy(folder.join("django.db"), folder.join("other.db")).unwrap();
    let _first = project.beat("Sending due task often");
    start(
        project.line(Program::Celeriac, "beat -l info").env("DATABASE", "other.db"),
        "Sending due task often",
    );
}

#[test]
fn a_class_with_a_file_repeats_nothing_after_a_takeover() {
    let schedule = "
from datetime import timedelta
from celery.beat import PersistentScheduler
from celery.schedules import BaseSchedule
class Mine(PersistentScheduler):
    def setup_schedule(self):
        print('set up', self.app.conf.beat_schedule.pop('unwanted')['task'], file=sys.__stdout__, flush=True)
        super().setup_schedule()
add('unwanted', 1)
class Raises(BaseSchedule):
    def is_due(self, last_run_at):
        raise ValueError('no calendar')
    def __repr__(self):
        return 'raises'
add('raises', Raises())
add('often', 0.25)
add('hourly', 3600, last_run_at=app.now() - timedelta(hours=2))";
    let project = on_redis(schedule);
    let beat = |file, line| {
        start(&project.line(Program::Celeriac, &format!("beat -l info -S proj:Mine -s {file}")), line)
    };
    let first = beat("one", "Sending due task hourly");
    wait_for_sends(&first, 2);
    let second = beat("two", STANDING_BY);
    wait_for_sends(&first, 4);
    first.kill();
    // The standby has read the last runs.
    let lose = "return redis.call('DEL', unpack(redis.call('KEYS', '*ledger.beat.*')))";
    redis().cli(&["-n", project.broker.rsplit('/').next().unwrap(), "EVAL", lose, "0"]);
    wait_for_sends(&second, 2);
    stop(&second);
    assert_eq!(count(&project.drain(), "hourly"), 1);
    assert_eq!(second.stdout().matches("set up tick").count(), 1, "{}", second.log());
    assert!(first.log().contains("Cannot calculate the next run of 'raises'"), "{}", first.log());
}

#[test]
fn a_class_with_a_file_has_a_lease_for_each_beat_schedule() {
    let class = "from celery.beat import PersistentScheduler\nclass Mine(PersistentScheduler): pass\n";
    let mut project = on_redis("");
    let _beats = ["one", "two"].map(|name| {
        project.variables.insert("SCHEDULE", format!("{class}add('{name}', 0.25)"));
        start(
            &project.line(Program::Celeriac, &format!("beat -l info -S proj:Mine -s {name}")),
            "Sending due task",
        )
    });
}

#[test]
fn redbeat_keeps_its_own_lock() {
    let project =
        on_redis("add('often', 0.25); app.conf.redbeat_redis_url = os.environ['CELERY_BROKER_URL']");
    let beat =
        start(&project.line(Program::Celeriac, "beat -l info -S redbeat.RedBeatScheduler"), "Acquired lock");
    wait_for_sends(&beat, 2);
    stop(&beat);
    assert!(!beat.log().contains(LEADING) && !beat.log().contains("standalone"), "{}", beat.log());
    assert!(count(&project.drain(), "often") > 0);
}

#[test]
fn django_celery_beat_sends_a_due_entry_of_beat_schedule_once() {
    let project = on_redis(&format!("{DJANGO}add('hourly', 3600); add('often', 1)"));
    project.in_app(&format!("{MIGRATE}PeriodicTask.objects.filter(name='often').delete()"));
    let beat = project.beat(LEADING);
    wait_for_sends(&beat, 2);
    stop(&beat);
    assert_eq!(count(&project.drain(), "hourly"), 1);
}
