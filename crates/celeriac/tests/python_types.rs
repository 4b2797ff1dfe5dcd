//! Values that Python receives as a `datetime`, `date`, `time`, `UUID`, `Decimal` or `bytes`.

mod lookalikes;

use celeriac::testing::TestApp;
use celeriac::types::{Bytes, Date, DateTime, Decimal, Time, Uuid};
use celeriac::{App, Serializer, Value};
use celeriac_protocol::codec;
use celeriac_testkit::Python;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Invoice {
    id: Uuid,
    sent: DateTime,
    due: Option<Date>,
    until: Time,
    prices: Vec<Decimal>,
    scan: Bytes,
}

#[celeriac::task]
async fn echo(invoice: Invoice) -> Invoice {
    invoice
}

const CHECK: &str = r#"
import sys
from datetime import date, datetime, time, timezone
from decimal import Decimal
from uuid import UUID
from kombu.utils.json import dumps, loads

expected = dict(
    id=UUID(int=7),
    sent=datetime(2026, 1, 2, 3, 4, 5, 600000, timezone.utc),
    due=date(2026, 1, 2),
    until=time(3, 4, 5, 600000),
    prices=[Decimal("1.50")],
    scan=b"\xff\x00",
)
for text in sys.argv[1:]:
    assert repr(loads(text)) == repr(expected), loads(text)
print(dumps(expected))
"#;

#[tokio::test]
async fn arguments_and_results_keep_their_types_in_python() {
    let sent: chrono::DateTime<chrono::Utc> = "2026-01-02T03:04:05.6Z".parse().unwrap();
    let invoice = Invoice {
        id: uuid::Uuid::from_u128(7).into(),
        sent: sent.into(),
        due: Some(sent.date_naive().into()),
        until: sent.time().into(),
        prices: vec![Decimal("1.50".to_owned())],
        scan: vec![0xFF, 0].into(),
    };
    let app = TestApp::new(App::builder("test").task(echo)).unwrap();
    let result = app.send(echo::new(invoice.clone())).await.unwrap();
    app.run_until_idle().await;

    let json = |value: &Value| codec::encode(value, Serializer::Json, None).unwrap();
    let (argument, returned) = (json(&app.sent()[0].args[0]), json(&result.meta().await.unwrap().result));
    let texts = [&argument, &returned].map(|body| str::from_utf8(&body.data).unwrap());
    let from_python = codec::carry_json(Python::find().run(CHECK, &texts, &[]).as_bytes()).unwrap();
    assert_eq!(celeriac::from_value(from_python), Ok(invoice));
}
