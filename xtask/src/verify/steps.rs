//! The steps of `verify`. The plain form has two hours on two cores, so beyond the build of `.ci/run` it compiles only
//! the fuzz targets, the neighbours and the Rust tutorial.

/// Tasks of `cargo xtask` that have one outcome and one log.
pub struct Step {
    pub name: &'static str,
    pub purpose: &'static str,
    /// Spaces separate the arguments.
    pub commands: &'static [&'static str],
    pub variables: &'static [(&'static str, &'static str)],
}

/// Stands for a number from 1 to 4 that each run draws anew.
pub const QUARTER: &str = "QUARTER";

/// Both forms run these.
pub const COMMON: &[Step] = &[
    Step::new("snippets", "the snippets of the manual, and the Rust tutorial with the working tree", &["snippets", "tutorial --prebuilt"]),
    Step::new("wheel", "what pip installs", &["wheel --debug"]),
    Step::new("browser", "the monitor in Chromium, behind nginx, and its alerts", &["browser"]),
    Step::new("parity", "each situation on Celery's worker and on ours", &["parity", "parity --only results --without-fast-paths"]),
    Step::new("upstream", "Celery's own integration tests on our worker", &["upstream"]),
    Step::new(
        "chaos",
        "the faults that lose most if something is wrong, with time for a slow machine",
        &[
            "chaos --scenario worker-killed,early-return,disconnected,broker-killed --tasks 1000 --times 2 --idle 40",
            "chaos --scenario limits --tasks 1000 --times 1 --broker rabbitmq --idle 60",
        ],
    ),
    Step::new(
        "oldest-version",
        "unchanged apps with the oldest Celery",
        &["test hosted::features hosted::frameworks results_messages_and_log_lines messages_are_those_of_celery \
           a_class_with_a_file deferred_results::"],
    )
    .with(&[("CELERIAC_TEST_CELERY", "5.3.6")]),
    Step::new("django", "Django's tasks on each version of Django 6, and in Wagtail", &["test --django"]),
    Step::new("fuzz", "each fuzz target for 10 s", &["fuzz"]),
    Step::new("neighbours", "the crate beside others that link native libraries, in transactions of sqlx, and lean", &["neighbours --compile"]),
];

/// The plain form runs these in place of the long steps.
pub const SAMPLES: &[Step] = &[
    Step::new(
        "sample-tests",
        "a quarter of the tier long, and the tests of the Python package",
        &["test --long --partition hash:QUARTER/4", "test --python"],
    ),
    Step::new(
        "sample-seeds",
        "20 new seeds in each of the two modes, and 5 with limits",
        &["chaos --seeds 20", "chaos --seeds 20 --delivery celery --faults with", "chaos --limits --seeds 5"],
    ),
    Step::new("sample-rabbitmq-4", "8 new seeds on RabbitMQ 4", &["chaos --seeds 8 --broker rabbitmq"])
        .with(&[("CELERIAC_TEST_RABBITMQ", "4")]),
    Step::new("sample-postgresql", "6 new seeds on PostgreSQL", &["chaos --seeds 6 --broker postgresql"]),
];

/// Only `--full` runs these.
pub const LONG: &[Step] = &[
    Step::new(
        "upstream-postgresql",
        "Celery's own integration tests on PostgreSQL",
        &["upstream --postgresql"],
    ),
    Step::new(
        "upstream-results",
        "the same with the results in PostgreSQL, on that broker and on RabbitMQ",
        &["upstream --postgresql --postgresql-results", "upstream --postgresql-results"],
    ),
    Step::new(
        "one-commit",
        "workflows in PostgreSQL under faults: 20 new seeds directly and behind PgBouncer, in Python and in Rust",
        &["test postgres_workers::faults::python postgres_workers::faults::rust --test-threads 2"],
    )
    .with(&[("CELERIAC_TEST_SEEDS", "20")]),
    Step::new("redis-cluster", "20 new seeds with moving slots and failovers", &["chaos --seeds 20 --broker redis-cluster --faults with"]),
    Step::new("tests", "the tests of the tier long", &["test --long"]),
    Step::new(
        "rabbitmq-4",
        "clusters and unchanged apps on RabbitMQ 4",
        &[
            "test -E package(celeriac-amqp)&kind(test)",
            "test cluster:: countdown:: neither_short_tasks countdowns_outlast_more_restarts \
             hosted::features hosted::frameworks redis::chords report:: check:: \
             nodes_and_their_options results_messages_and_log_lines messages_are_those_of_celery \
             versions_and_apps_silence a_class_with_a_file",
        ],
    )
    .with(&[("CELERIAC_TEST_RABBITMQ", "4")]),
    Step::new(
        "tutorial",
        "the Rust tutorial in a new project that depends on the last commit",
        &["tutorial"],
    ),
    Step::new(
        "moved-task",
        "seeded workflows in Python, and with a task in a new Rust project",
        &["tutorial --move"],
    ),
    Step::new("versions", "kombu's transport for PostgreSQL with the oldest and the newest packages", &["test --versions --long"]),
    Step::new("clouds", "SQS and Pub/Sub on their emulators", &["test --clouds"]),
    Step::new("rustdoc", "the API documentation and its tests", &["check --rustdoc", "test --doc"]),
    // The steps `browser` and `django` run their own, and the macros ignore only what is written for another compiler.
    Step::new(
        "ignored",
        "the tests that are marked `ignore`",
        &["test --run-ignored=only -E !test(a_browser)&!test(wagtail)&!package(celeriac-macro-errors)"],
    ),
    Step::new("chaos-seeds", "100 new seeds", &["chaos --seeds 100"]),
    Step::new("chaos-rabbitmq-4", "40 new seeds on RabbitMQ 4", &["chaos --seeds 40 --broker rabbitmq"])
        .with(&[("CELERIAC_TEST_RABBITMQ", "4")]),
    Step::new(
        "chaos-postgresql",
        "40 new seeds on PostgreSQL, beside Celery on Redis",
        &["chaos --seeds 40 --broker postgresql"],
    ),
    Step::new("chaos-limits", "50 new seeds with limits", &["chaos --limits --seeds 50"]),
    Step::new(
        "chaos-limits-postgresql",
        "20 new seeds and the scenario with limits in PostgreSQL, and the same with the broker there too",
        &[
            "chaos --limits --seeds 20 --limit-store postgresql",
            "chaos --scenario limits --limit-store postgresql --broker rabbitmq",
            "chaos --limits --seeds 20 --limit-store broker --broker postgresql",
            "chaos --scenario limits --limit-store broker --broker postgresql",
        ],
    ),
    Step::new("chaos-scenarios", "every scenario at its full size", &["chaos --scenario all"]),
    Step::new(
        "chaos-beat",
        "schedulers under faults, in a short and a long run",
        &["chaos --beat --times 8 --again 50", "chaos --beat"],
    ),
    Step::new("kills", "workers that are killed 100 times under load", &["test hosted::kills"])
        .with(&[("CELERIAC_TEST_KILLS", "100")]),
];

impl Step {
    const fn new(name: &'static str, purpose: &'static str, commands: &'static [&'static str]) -> Self {
        Step { name, purpose, commands, variables: &[] }
    }

    const fn with(self, variables: &'static [(&'static str, &'static str)]) -> Self {
        Step { variables, ..self }
    }
}
