//! Wrong options, and HTTP clients that are slow or send nonsense.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use celeriac_testkit::Process;

use super::monitored::{APP, LANGUAGES, Language, Monitored, worker_command};
use crate::project::{DEADLINE, Project};

#[test]
fn unusable_options_end_the_worker_with_the_reason() {
    let project = Project::on_redis(APP);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap().to_string();
    let kept = project.dir.write("kept", "data");
    std::os::unix::fs::symlink(&kept, project.dir.path().join("link")).unwrap();
    for language in LANGUAGES {
        for (options, code, reason) in [
            (["--http", &taken], 1, "Address already in use"),
            (["--http", "9808"], 2, "expected IP:PORT"),
            (["--liveness-timeout", "nan"], 2, "seconds above 0"),
            (["--liveness-file", "missing/live"], 1, "missing/live: No such file"),
            (["--liveness-file", "link"], 1, "symbolic link"),
        ] {
            let worker = Process::start(&worker_command(&project, language, &options));
            assert_eq!(worker.wait(DEADLINE).code(), Some(code), "{}", worker.log());
            assert!(worker.stderr().contains(reason), "{}", worker.log());
        }
    }
    assert_eq!(std::fs::read_to_string(kept).unwrap(), "data");
}

#[test]
fn idle_clients_do_not_lock_probes_out_and_are_disconnected() {
    let project = Project::on_redis(APP);
    let worker = Monitored::start(&project, Language::Rust, &[]);
    let open_files = || std::fs::read_dir(format!("/proc/{}/fd", worker.process.id())).unwrap().count();
    let before = open_files();
    let mut idle: Vec<_> = (0..200).map(|_| TcpStream::connect(&worker.address).unwrap()).collect();
    let mut slow = idle.pop().unwrap();
    slow.write_all(b"GET /li").unwrap();
    assert_eq!(worker.get("/livez"), Some((200, "ok\n".to_owned())));
    assert!(open_files() < before + 100);
    slow.set_read_timeout(Some(DEADLINE)).unwrap();
    let end = slow.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{end:?}");
}

#[test]
fn every_request_gets_its_status() {
    let project = Project::on_redis(APP);
    let worker = Monitored::start(&project, Language::Rust, &[]);
    assert_eq!(worker.send(b"HEAD /livez?verbose HTTP/1.0\r\n\r\n"), Some((200, String::new())));
    for (request, status) in [
        ("GET / HTTP/1.1\r\n\r\n", 404),
        ("POST /livez HTTP/1.1\r\nContent-Length: 2\r\n\r\nab", 405),
        ("\x16\x03\x01", 400),
        (&format!("GET /{}", "x".repeat(20_000)), 431),
    ] {
        assert_eq!(worker.send(request.as_bytes()).unwrap().0, status);
    }
    let mut seed = 1_u64;
    let mut random = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize
    };
    for _ in 0..500 {
        let mut request = b"GET /livez?a=b HTTP/1.1\r\nHost: box\r\n\r\n\r\n".to_vec();
        for _ in 0..=random() % 3 {
            let at = random() % (request.len() - 4);
            request[at] = random() as u8;
        }
        let status = worker.send(&request).map(|answer| answer.0);
        assert!(matches!(status, Some(200 | 400 | 404 | 405)), "{}", request.escape_ascii());
    }
}
