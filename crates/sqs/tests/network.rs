//! TLS, proxies and Amazon's endpoints, through a gateway that answers for every host.

use celeriac_testkit::Tls;
use serde_json::{Value, json};

use crate::support::*;

const ONCE: &str = "client-config.retries.max_attempts=0&client-config.connect_timeout=100";

fn serving(tls: &Tls, name: &str) -> Value {
    json!({"certificate": tls.path(&format!("{name}.pem")), "key": tls.path(&format!("{name}.key"))})
}

async fn outcome(url: &str) -> String {
    let connected = transport(&format!("{url}&{LONG_TIMEOUT}&{ONCE}")).connect().await;
    connected.map_or_else(|error| error.to_string(), |_| "connected".to_owned())
}

#[tokio::test]
async fn certificates_are_checked_as_by_botocore() {
    let (tls, stranger) = (Tls::generate(), Tls::generate());
    tls.add_variants();
    for (server, bundle, expected) in [
        ("server", tls.authority(), "connected"),
        ("self", tls.path("self.pem"), "connected"),
        ("server", stranger.authority(), "certificate verify failed"),
        ("other", tls.authority(), "not for localhost"),
        ("server", tls.key(), "cannot load the CA bundle"),
    ] {
        let (port, _gateway) = moto().gateway(serving(&tls, server));
        let url = format!("sqs://test:test@localhost:{port}?is_secure=true&ca_bundle={}", bundle.display());
        let outcome = outcome(&url).await;
        assert!(outcome.contains(expected), "{server}, {bundle:?}: {outcome}");
    }

    let mut settings = serving(&tls, "server");
    settings["client_authority"] = json!(tls.authority());
    let (port, _gateway) = moto().gateway(settings);
    let url =
        format!("sqs://test:test@localhost:{port}?is_secure=true&ca_bundle={}", tls.authority().display());
    assert_ne!(outcome(&url).await, "connected");
    for files in [&["client.pem", "client.key"][..], &["with-key.pem"]] {
        let option = |file: &&str| format!("&client-config.client_cert={}", tls.path(file).display());
        assert_eq!(
            outcome(&(url.clone() + &files.iter().map(option).collect::<String>())).await,
            "connected"
        );
    }
}

#[tokio::test]
async fn requests_go_through_the_proxy_to_the_endpoints_of_the_partition() {
    let endpoints = [
        ("region=eu-west-1", "sqs.eu-west-1.amazonaws.com", "large.s3.eu-west-1.amazonaws.com"),
        (
            "region=us-east-2&client-config.use_fips_endpoint=true",
            "sqs-fips.us-east-2.amazonaws.com",
            "large.s3-fips.us-east-2.amazonaws.com",
        ),
        (
            "region=us-west-2-fips",
            "sqs-fips.us-west-2.amazonaws.com",
            "large.s3-fips.us-west-2.amazonaws.com",
        ),
        (
            "region=us-west-1&client-config.use_dualstack_endpoint=true",
            "sqs.us-west-1.api.aws",
            "large.s3.dualstack.us-west-1.amazonaws.com",
        ),
        ("region=eu-west-1&client-config.region_name=cn-north-1", "sqs.cn-north-1.amazonaws.com.cn", ""),
        ("region=us-iso-east-1", "sqs.us-iso-east-1.c2s.ic.gov", ""),
    ];
    let tls = Tls::generate();
    let hosts = endpoints.iter().flat_map(|(_, sqs, s3)| [sqs, s3]).filter(|host| !host.is_empty());
    let names: String = hosts.map(|host| format!(",DNS:{host}")).collect();
    tls.issue("amazon", "rsa:2048", &format!("subjectAltName=DNS:localhost{names}"));
    let (port, gateway) = moto().gateway(serving(&tls, "amazon"));
    let proxy = format!("me:p%2540ss@127.0.0.1:{port}");
    let options = format!(
        "client-config.proxies.https={proxy}&client-config.proxies.http=http://{proxy}&ca_bundle={}\
         &client-config.ignore_configured_endpoint_urls=true",
        tls.authority().display()
    );

    // These come first: without a working proxy, no request may be made for Amazon's hosts.
    let local = format!("sqs://test:test@localhost:{port}?{options}&client-config.use_fips_endpoint=true");
    assert_eq!(outcome(&local).await, "connected");
    gateway.wait_for_line(&format!(": http://localhost:{port}/ Basic bWU6cEBzcw=="), DEADLINE);
    assert_eq!(outcome(&format!("{local}&is_secure=true")).await, "connected");
    gateway.wait_for_line(&format!("CONNECT localhost:{port} Basic bWU6cEBzcw=="), DEADLINE);
    gateway.wait_for_line(": / None", DEADLINE);

    for (region, sqs, s3) in endpoints {
        let large = "large_payload_bucket=large&large_payload_threshold=0";
        let url = format!("sqs://test:test@?{options}&{region}&{large}&{LONG_TIMEOUT}");
        let connection = transport(&url).connect().await.unwrap();
        gateway.wait_for_line(&format!("sqs:ListQueues at {sqs} in "), DEADLINE);
        if !s3.is_empty() {
            send(&connection, "q", "").await;
            gateway.wait_for_line(&format!("s3:PutObject at {s3} in "), DEADLINE);
        }
    }
}
