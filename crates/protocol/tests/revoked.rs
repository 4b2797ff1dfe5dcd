//! The set of revoked ids.

use celeriac_protocol::Revoked;
use proptest::prelude::*;

fn ids(revoked: &Revoked) -> Vec<(&str, f64)> {
    revoked.iter().collect()
}

#[test]
fn the_oldest_are_removed_first() {
    let mut revoked = Revoked::new(2, 100.0);
    assert!(revoked.is_empty());
    assert!(revoked.add("b", 2.0) && revoked.add("a", 1.0));
    assert_eq!(ids(&revoked), [("a", 1.0), ("b", 2.0)]);
    assert!(revoked.add("c", 3.0));
    assert_eq!(ids(&revoked), [("b", 2.0), ("c", 3.0)]);
    assert!(!revoked.contains("a") && revoked.contains("b"));
    assert!(!revoked.add("older than all", 1.5) && revoked.len() == 2);
}

#[test]
fn a_known_id_keeps_its_time() {
    let mut revoked = Revoked::default();
    assert!(revoked.add("a", 1.0));
    assert!(!revoked.add("a", 50.0));
    assert_eq!(ids(&revoked), [("a", 1.0)]);
}

#[test]
fn ids_are_added_with_their_age() {
    let mut revoked = Revoked::new(10, 100.0);
    assert!(revoked.add("now", 200.0) && revoked.add_aged("old", 99.0, 200.0));
    assert!(!revoked.add_aged("now", 50.0, 200.0), "a known id keeps its stamp");
    assert!(!revoked.add_aged("expired", 100.0, 200.0));
    assert_eq!(ids(&revoked), [("old", 101.0), ("now", 200.0)]);
    assert_eq!((revoked.stamp("old"), revoked.stamp("expired")), (Some(101.0), None));
    revoked.purge(200.0 + 1.0);
    assert_eq!(ids(&revoked), [("now", 200.0)]);
    assert_eq!(revoked.expires(), 100.0);
}

#[test]
fn an_id_that_is_revoked_again_gets_the_new_time() {
    let mut revoked = Revoked::new(10, 100.0);
    revoked.add("a", 1.0);
    revoked.add("b", 2.0);
    assert!(revoked.revoke("a", 90.0));
    assert_eq!(ids(&revoked), [("b", 2.0), ("a", 90.0)]);
    revoked.purge(120.0);
    assert_eq!(ids(&revoked), [("a", 90.0)]);
    assert!(revoked.add("a", 190.0), "it had expired, and is no known id any more");
}

#[test]
fn expired_ids_are_removed() {
    let mut revoked = Revoked::new(10, 100.0);
    revoked.add("a", 0.0);
    revoked.add("b", 50.0);
    revoked.purge(99.9);
    assert_eq!(revoked.len(), 2);
    revoked.purge(100.0);
    assert_eq!(ids(&revoked), [("b", 50.0)]);
    assert!(revoked.add("c", 150.0));
    assert_eq!(ids(&revoked), [("c", 150.0)]);
}

#[test]
fn invalid_ids_and_times_are_refused() {
    let mut revoked = Revoked::new(10, 100.0);
    for (id, now) in [("", 1.0), ("a", f64::NAN), ("a", f64::INFINITY), ("a", -1.0)] {
        assert!(!revoked.add(id, now), "{id} {now}");
        assert!(!revoked.add_aged(id, 0.0, now), "{id} {now}");
    }
    assert!(revoked.add("known", 1.0));
    for age in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -1.0, 2.0, 100.0] {
        assert!(!revoked.add_aged("a", age, 1.0), "{age}");
    }
    assert!(!revoked.add_aged("a", 1.0, f64::INFINITY) && revoked.contains("known"), "nothing was purged");
    assert!(!revoked.add(&"x".repeat(1025), 1.0) && revoked.add(&"x".repeat(1024), 1.0));
    assert!(!Revoked::new(0, 100.0).add("a", 1.0));
    assert!(revoked.add("zero", -0.0) && revoked.contains("zero"));
}

proptest! {
    /// Compares the set with a list that is sorted after each change.
    #[test]
    fn it_behaves_like_a_sorted_list(limit in 0usize..6, adds in prop::collection::vec((0u8..12, 0u32..40, 0u32..25), 0..60)) {
        let (mut revoked, mut list) = (Revoked::new(limit, 20.0), Vec::<(f64, String)>::new());
        for (id, now, age) in adds {
            let (id, now, age) = (id.to_string(), f64::from(now), f64::from(age));
            revoked.add_aged(&id, age, now);
            let is_good = age <= now && age < 20.0;
            list.retain(|(stamp, _)| !is_good || stamp + 20.0 > now);
            if is_good && !list.iter().any(|(_, known)| *known == id) {
                list.push((now - age, id));
                list.sort_by(|one, other| one.partial_cmp(other).unwrap());
                list.drain(..list.len().saturating_sub(limit));
            }
            let expected: Vec<(&str, f64)> = list.iter().map(|(stamp, id)| (id.as_str(), *stamp)).collect();
            prop_assert_eq!(ids(&revoked), expected);
            prop_assert_eq!(revoked.len(), list.len());
        }
    }
}

#[test]
fn random_ids_leave_only_to_make_room_and_are_no_longer_recent() {
    let random = |number: u8| format!("5f0c9a1e-7b3d-4c62-9e48-{number:012}");
    let derived = "5f0c9a1e-7b3d-5c62-9e48-000000000000";
    let (mut revoked, (left, leavers)) = (Revoked::new(3, 100.0), std::sync::mpsc::channel());
    revoked.keep_random_ids();
    revoked.on_leave(move |id| left.send(id.to_owned()).unwrap());
    assert!(
        revoked.add(&random(1), 1000.0) && revoked.add("nightly", 1001.0) && revoked.add(derived, 1002.0)
    );
    assert!(revoked.add(&random(2), 5000.0));
    assert_eq!(Vec::from_iter(leavers.try_iter()), ["nightly", derived]);
    assert!(revoked.add_aged(&random(3), 3000.0, 5000.0) && !revoked.add_aged("nightly", 3000.0, 5000.0));
    assert_eq!((revoked.len(), Vec::from_iter(revoked.recent())), (3, vec![&*random(2)]));
    assert!(revoked.add("nightly", 5001.0));
    assert_eq!(Vec::from_iter(leavers.try_iter()), [random(1)]);
}
