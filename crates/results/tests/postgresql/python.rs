//! Python's backend and this store read each other's results, and count in the same chords.

use celeriac_protocol::result::Exception;
use celeriac_protocol::{TaskMeta, Value};
use celeriac_results::Saved;
use celeriac_testkit::{PYAPP, Python, workspace_root};

use super::Site;
use super::chords::part;

fn group(id: &str, member: &str) -> Value {
    Saved::group(id, [Saved::result(member), Saved::group("inner", [Saved::result(member)])])
}

#[tokio::test]
async fn both_languages_share_results_groups_and_chords() {
    let site = Site::default();
    let (store, b) = (site.store(), &Value::from("b"));
    let value = Value::List(vec![1.into(), "é \0".into(), Value::Decimal("1.10".to_owned())]);
    let error = Exception::new("KeyError", "builtins", "no");
    store.store(&TaskMeta::success("rust", value.clone()), None).await.unwrap();
    store.store(&TaskMeta::failure("rust-failure", error.clone(), None), None).await.unwrap();
    store.save_group("rust-group", &group("rust-group", "rust")).await.unwrap();
    let nested = Saved::group("nested", [Saved::result("a"), Saved::group("inner", [Saved::result("b")])]);
    store.save_group("nested", &nested).await.unwrap();
    for chord in ["python-last", "nested", "rust-last"] {
        store.set_chord_size(chord, 2).await.unwrap();
    }
    for chord in ["python-last", "nested"] {
        assert_eq!(store.chord_part(&part(chord, "b", 1, b)).await, Ok(None));
    }

    let path = format!("{PYAPP}:{}", workspace_root().join("python").display());
    let (script, url) = (include_str!("../scripts/postgresql.py"), site.url());
    let env = [("BACKEND", &*url), ("PYTHONPATH", &*path)];
    let bodies = Python::find().run(script, &["read", "write", "end_parts"], &env);

    assert_eq!(bodies, "[[\"a\", \"b\"]]\n[[\"a\", [\"b\"]]]\n");
    let header = store.chord_part(&part("rust-last", "b", 1, b)).await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(header.parts.iter().map(|part| part.result.as_str())), [Some("a"), Some("b")]);
    assert_eq!(store.wait("python").await.unwrap().result, value);
    assert_eq!(store.wait("python-failure").await.unwrap().exception(), Some(error));
    assert_eq!(store.restore_group("python-group").await.unwrap(), Some(group("python-group", "python")));
    let errors = site.sql("SELECT error FROM celeriac.task WHERE status = 'failed'");
    assert_eq!(errors, "KeyError('no')\nKeyError('no')");
}
