//! URLs, TLS, and a server that is away.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use celeriac_broker::BrokerUrl;
use celeriac_protocol::{State, TaskMeta};
use celeriac_results::conformance::DEADLINE;
use celeriac_results::{Error, Settings};
use celeriac_testkit::{PgBouncer, Postgres, Proxy, Tls, eventually, free_port, postgres};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::open;

/// The error of reading from this URL, as text; empty if there is none.
async fn refusal(url: &str) -> String {
    open(url).fetch("id").await.err().map(|error| error.to_string()).unwrap_or_default()
}

#[tokio::test]
async fn mistakes_are_explained_without_the_password() {
    let error = celeriac_results::open("django-db", Settings::default(), None).err().unwrap().to_string();
    assert!(error.contains("django-db+postgresql://user:password@host:port/database"), "{error}");

    let url = postgres().url(&postgres().fresh_database());
    for (url, explanation) in [
        (format!("django-db+{url}"), "manage.py migrate"),
        (format!("db+{url}?password=not-secret"), "password authentication failed"),
        (format!("db+{url}?sslmode=require"), "does not offer TLS"),
        (format!("db+{url}?channel_binding=require"), "channel binding"),
        (format!("db+{url}?require_auth=md5,none"), "method of login, scram-sha-256"),
        (format!("db+{url}?require_auth=!scram-sha-256"), "method of login, scram-sha-256"),
        (format!("db+{url}?target_session_attrs=standby"), "does not meet target_session_attrs"),
        (format!("db+{url}?task_schema=missing"), "cannot create \"missing\".\"celery_taskmeta\""),
    ] {
        let error = refusal(&url).await;
        assert!(error.contains(explanation) && !error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn a_private_file_has_the_password_for_the_name_of_the_host() {
    let (database, port) = (postgres().fresh_database(), postgres().port());
    let url = BrokerUrl::parse(&postgres().url(&database)).unwrap();
    let (user, password) = (url.user.unwrap(), url.password.unwrap());
    let file = std::env::temp_dir().join(format!("pgpass-{}", uuid::Uuid::new_v4()));
    fs::write(&file, format!("127.0.0.1:*:*:*:wrong\nlocalhost:{port}:{database}:{user}:{password}\n"))
        .unwrap();
    let parameters = format!("hostaddr=127.0.0.1&require_auth=scram-sha-256&passfile={}", file.display());
    for (mode, is_read) in [(0o600, true), (0o640, false)] {
        fs::set_permissions(&file, fs::Permissions::from_mode(mode)).unwrap();
        let error =
            refusal(&format!("db+postgresql://{user}@localhost:{port}/{database}?{parameters}")).await;
        assert_eq!(error.is_empty(), is_read, "{error}");
    }
    fs::remove_file(file).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_waits_for_a_lock_ends_when_it_is_given_up() {
    let database = postgres().fresh_database();
    let (url, sql) = (format!("db+{}", postgres().url(&database)), |text| postgres().sql(&database, text));
    open(&url).fetch("id").await.unwrap();
    let migration = "DO $$ BEGIN LOCK celery_taskmeta;
        WHILE pg_sequence_last_value('task_id_sequence') IS DISTINCT FROM 99 LOOP PERFORM pg_sleep(0.01); END LOOP;
        END $$";
    let name = database.clone();
    let migration = std::thread::spawn(move || postgres().sql(&name, migration));
    let waits = |event: &str, count: &str| {
        let query = format!(
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = '{event}'"
        );
        eventually(DEADLINE, event, || (postgres().sql(&database, &query) == count).then_some(()));
    };
    waits("PgSleep", "1");
    let store = open(&url);
    let storing = tokio::spawn(async move { store.store(&TaskMeta::success("id", 1), None).await });
    waits("relation", "1");
    // A time limit drops the operation in the same way.
    storing.abort();
    waits("relation", "0");
    sql("SELECT setval('task_id_sequence', 99)");
    migration.join().unwrap();
}

mod long {
    use super::*;

    #[tokio::test]
    async fn results_follow_the_server_that_takes_writes() {
        let servers = [Postgres::start(), Postgres::start()];
        let set_read_only = |value| {
            servers[0].sql(
                "template1",
                &format!("ALTER DATABASE postgres SET default_transaction_read_only = {value}"),
            )
        };
        let hosts =
            [free_port(), servers[0].port(), servers[1].port()].map(|port| format!("127.0.0.1:{port}"));
        let url = servers[0].url("postgres").replace(&hosts[1], &hosts.join(","));
        let store = open(&format!("db+{url}?target_session_attrs=read-write"));
        for (read_only, server) in [("on", &servers[1]), ("off", &servers[0])] {
            set_read_only(read_only);
            store.store(&TaskMeta::success(read_only, 1), None).await.unwrap();
            assert_eq!(server.sql("postgres", "SELECT task_id FROM celery_taskmeta"), read_only);
            server.crash();
        }
    }

    #[tokio::test]
    async fn a_role_is_refused_behind_pgbouncer_whose_other_clients_would_get_it() {
        let (bouncer, database) = (PgBouncer::start(postgres()), postgres().fresh_database());
        let error = refusal(&format!("db+{}?options=-c%20role%3Dceleriac", bouncer.url(&database))).await;
        assert!(error.contains("ALTER ROLE ... SET role"), "{error}");
    }

    /// Those from before and after the server's certificate is revoked.
    fn revocation_lists(tls: &Tls) -> [std::path::PathBuf; 2] {
        let settings = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=2";
        fs::write(tls.path("revoking.cnf"), settings).unwrap();
        fs::write(tls.path("index"), "").unwrap();
        let ca = "ca -config revoking.cnf -cert ca.pem -keyfile ca.key";
        for line in [
            // The same authority, which may sign such lists too.
            "req -x509 -key ca.key -out ca.pem -subj /CN=celeriac-test-authority".to_owned(),
            format!("{ca} -gencrl -out before.crl"),
            format!("{ca} -revoke server.pem"),
            format!("{ca} -gencrl -out after.crl"),
        ] {
            let mut openssl = std::process::Command::new("openssl");
            let ended = openssl.args(line.split(' ')).current_dir(tls.path("")).output().unwrap();
            assert!(ended.status.success(), "{ended:?}");
        }
        ["before.crl", "after.crl"].map(|name| tls.path(name))
    }

    #[tokio::test]
    async fn a_result_waits_while_transaction_ids_are_used_up() {
        let server = Postgres::start();
        let store = open(&format!("db+{}", server.url("postgres")));
        // Random digits, because an index compresses its entries.
        let long_id: String = (0..200).map(|_| uuid::Uuid::new_v4().to_string()).collect();
        store.fetch("id").await.unwrap();
        server.sql("postgres", "ALTER TABLE celery_taskmeta ALTER task_id TYPE text");
        let error = store.store(&TaskMeta::success(long_id, 1), None).await.unwrap_err();
        assert!(!error.is_recoverable() && error.to_string().contains("index row"), "{error}");

        // One database seems that old, and has a wrong version, so that no vacuum can mend it.
        let ageing = "DO $$ BEGIN
            EXECUTE (SELECT format('COPY (SELECT 1) TO %L', current_setting('data_directory') || '/base/' || oid
                || '/PG_VERSION') FROM pg_database WHERE datname = 'template0');
            UPDATE pg_database SET datfrozenxid = (txid_current() + 2148483648)::text::xid WHERE datname = 'template0';
            END $$";
        server.sql("postgres", ageing);
        server.sql("postgres", "VACUUM FREEZE");
        let error = store.store(&TaskMeta::success("id", 1), None).await.unwrap_err();
        assert!(error.is_recoverable() && error.to_string().contains("wraparound"), "{error}");
    }

    #[tokio::test]
    async fn tls_follows_sslmode() {
        let (tls, stranger) = (Tls::generate(), Tls::generate());
        tls.issue("server", "rsa:2048", "subjectAltName=DNS:localhost");
        let server = Postgres::start_with_tls(&tls);
        let [own, other] = [&tls, &stranger].map(|tls| format!("sslrootcert={}", tls.authority().display()));
        let [before, after] = revocation_lists(&tls).map(|list| format!("sslcrl={}", list.display()));
        let socket = format!("host={}", server.socket_dir().display());
        for (parameters, expected) in [
            (String::new(), ""),
            (format!("{own}&{before}"), ""),
            (format!("{own}&{after}"), "revoked"),
            (format!("sslmode=verify-full&{own}&host=localhost&hostaddr=127.0.0.1"), ""),
            ("sslmode=require&sslnegotiation=direct&ssl_min_protocol_version=TLSv1.3".to_owned(), ""),
            (format!("{socket}&require_auth=none"), ""),
            (format!("{socket}&require_auth=scram-sha-256"), "method of login, none"),
            ("sslmode=allow".to_owned(), ""),
            ("sslmode=require".to_owned(), ""),
            ("sslmode=require&channel_binding=require".to_owned(), ""),
            (format!("sslmode=verify-ca&{own}"), ""),
            (format!("sslmode=verify-full&{own}&host=localhost"), ""),
            (format!("sslmode=verify-full&host={}", server.socket_dir().display()), ""),
            ("sslmode=disable".to_owned(), "no pg_hba.conf entry"),
            (format!("sslmode=verify-full&{own}"), "not for 127.0.0.1"),
            (format!("sslmode=require&{other}"), "certificate verify failed"),
            ("sslmode=verify-full&host=localhost".to_owned(), "certificate verify failed"),
        ] {
            let error = refusal(&format!("db+{}?{parameters}", server.url("postgres"))).await;
            assert!(
                error.contains(expected) && error.is_empty() == expected.is_empty(),
                "{parameters}: {error}"
            );
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn results_and_waits_survive_a_restart() {
        let server = Postgres::start();
        let url = format!("db+{}", server.url("postgres"));
        let (caller, worker, idle) = (open(&url), open(&url), open(&url));
        idle.store(&TaskMeta::revoked("before", "expired"), None).await.unwrap();
        let waiting = tokio::spawn(async move { caller.wait("during").await });

        server.crash();
        let error = worker.store(&TaskMeta::success("during", 0), None).await.unwrap_err();
        assert!(error.is_recoverable(), "{error}");
        let (result, late_start) =
            (TaskMeta::success("during", 1), TaskMeta::started("before", 1, "w1@host"));
        server.restart();
        let (headers, reply_to) = (celeriac_protocol::TaskHeaders::new("task", "id"), Default::default());
        let mut report = celeriac_results::Report::new(&headers, &reply_to);
        report.is_delayed = true;
        for meta in [&late_start, &result] {
            worker.report(meta, report).await.unwrap();
        }
        assert_eq!(waiting.await.unwrap().unwrap().result, result.result);
        assert_eq!(idle.fetch("before").await.unwrap().state, State::Revoked);
    }

    #[tokio::test]
    async fn a_silent_server_makes_nothing_hang() {
        let (proxy, url) = (Proxy::start(postgres().port()), postgres().url(&postgres().fresh_database()));
        let store =
            open(&format!("db+{url}?port={}&connect_timeout=1&query_timeout=1&pool_size=1", proxy.port()));
        // On a busy machine, even a server that answers may miss these limits.
        let recover = async || while store.fetch("id").await.is_err() {};
        timeout(DEADLINE, recover()).await.unwrap();

        proxy.stall(true);
        for reason in ["not answered", "no answer within"] {
            // One after the other, their limits would add up to more than the deadline.
            let answers = timeout(DEADLINE, join_all((0..500).map(|_| store.fetch("id")))).await.unwrap();
            for answer in answers {
                assert!(
                    matches!(&answer, Err(Error::Unavailable { reason: given, .. }) if given.contains(reason)),
                    "{answer:?}"
                );
            }
        }
        proxy.stall(false);
        timeout(DEADLINE, recover()).await.unwrap();

        // The driver has not noticed yet that its connection is broken.
        let default_timeout = open(&format!("db+{url}?port={}", proxy.port()));
        default_timeout.fetch("id").await.unwrap();
        proxy.cut();
        default_timeout.fetch("id").await.unwrap();
    }
}
