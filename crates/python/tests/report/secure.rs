//! TLS and credential providers. `tests/operations` tries the options of TLS against servers.

use celeriac_python::report::Broker;
use celeriac_testkit::{Python, TempDir, workspace_root};

use super::spellings::with;

const PROVIDERS: &str = include_str!("../scripts/report_secure_providers.py");

const ASK: &str = include_str!("../scripts/report_secure_ask.py");

#[test]
fn each_address_names_its_credential_provider() {
    let read = with("broker_url='redis://one/0?credential_provider=tokens.Iam;redis://two/0'").read;
    let names: Vec<_> = read.urls().map(Broker::credential_provider).collect();
    assert_eq!(names, [Some("tokens.Iam".to_owned()), None]);
    let sentinels = "broker_url='sentinel://one?credential_provider=tokens.Iam;sentinel://two'";
    assert_eq!(Broker::credential_provider(&with(sentinels).read.url).as_deref(), Some("tokens.Iam"));
}

#[test]
fn a_provider_is_created_once_and_asked_each_time() {
    let dir = TempDir::new();
    dir.write("providers.py", PROVIDERS);
    let package = workspace_root().join("python");
    let answers = Python::find().run(ASK, &[package.to_str().unwrap(), dir.path().to_str().unwrap()], &[]);
    let expected = ["me token 0 3.0", "me token 1 3.0", "None word None", "None word None"];
    assert_eq!(answers.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn options_that_leave_redis_unencrypted_have_a_note() {
    let read = with(
        "broker_url='sentinel://one', broker_use_ssl=True, \
         broker_transport_options={'sentinel_kwargs': {'ssl_ca_certs': '/ca.pem'}}",
    )
    .read;
    assert!(read.url.contains("?ssl=true") && !read.url.contains("sentinel_ssl"), "{}", read.url);
    assert!(matches!(&read.unsupported[..], [note] if note.contains("not encrypted")));
    let read = with("broker_url='rediss://one', broker_use_ssl=True").read;
    assert!(read.url.starts_with("rediss:") && read.url.contains("ssl_cert_reqs=required"), "{}", read.url);
}
