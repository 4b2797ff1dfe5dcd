//! URLs and their options. Nothing here connects.

use celeriac_broker::{BrokerUrl, Transport};
use celeriac_gcpubsub::PubsubTransport;

fn parse(rest: &str) -> Result<String, String> {
    let transport = BrokerUrl::parse(&format!("gcpubsub://{rest}")).and_then(PubsubTransport::new);
    transport.map(|transport| transport.display_url()).map_err(|error| error.reason)
}

#[test]
fn mistakes_are_named() {
    for (rest, reason) in [
        ("shop", "expected gcpubsub://projects/PROJECT_ID"),
        ("projects/shop/topics/a", "expected gcpubsub://projects/PROJECT_ID"),
        ("projects/shop?ack_deadline_seconds=9", "ack_deadline_seconds must be a number from 10 to 600"),
        ("projects/shop?bulk_max_messages=NaN", "bulk_max_messages must be a number from 1 to 1000"),
        ("projects/shop?api_endpoint=http://localhost", "api_endpoint must be HOST or HOST:PORT"),
        ("projects/shop?deadline=1", "deadline is not an option of this transport"),
    ] {
        assert_eq!(parse(rest).unwrap_err(), reason);
    }
}

#[test]
fn random_options_are_refused_or_leave_the_project_alone() {
    let names = ["ack_deadline_seconds", "expiration_seconds", "retry_timeout_seconds", "emulator_host", ""];
    let pieces = ["", "6", "00", "-", ".", "e99", "inf", "%", "%00", "é", ":", "/", "[", "&", "="];
    let (mut seed, mut accepted) = (21_u64, 0);
    let mut pick = |from: &[&'static str]| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        from[(seed >> 33) as usize % from.len()]
    };
    for _ in 0..10_000 {
        let value = [pick(&pieces), pick(&pieces), pick(&pieces)].concat();
        if let Ok(url) = parse(&format!("projects/shop/?{}={value}", pick(&names))) {
            assert_eq!(url, "gcpubsub://projects/shop");
            accepted += 1;
        }
    }
    assert!(accepted > 0);
}
