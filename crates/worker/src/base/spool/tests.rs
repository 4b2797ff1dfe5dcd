use futures_util::FutureExt;

use super::*;

/// It stalls while a test holds its lock.
#[derive(Default)]
struct Page(Mutex<String>);

impl Destination for Page {
    fn write(&self, text: &str) {
        lock(&self.0).push_str(text);
    }

    fn dropped(&self, count: u64) {
        self.write(&format!("{count} dropped\n"));
    }
}

fn lines(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("{number:1023}\n"))
}

#[test]
fn a_stalled_destination_later_gets_the_first_lines_and_the_count_of_the_others() {
    static SPOOL: Spool = Spool::new("stalled");
    let (page, kept) = (Arc::<Page>::default(), CAPACITY / 1024);
    let stall = lock(&page.0);
    lines(kept + 7).for_each(|line| SPOOL.write(&page, line));
    SPOOL.flush();
    assert_eq!((SPOOL.size(), SPOOL.room().now_or_never()), (CAPACITY, Some(())));
    drop(stall);
    drop(SPOOL.written.wait_while(lock(&SPOOL.state), |state| state.is_behind));
    SPOOL.write(&page, "next\n".to_owned());
    SPOOL.flush();
    assert!(*lock(&page.0) == lines(kept).collect::<String>() + "7 dropped\nnext\n");
}

#[test]
fn a_caller_waits_only_for_the_text_before_its_position() {
    static SPOOL: Spool = Spool::new("position");
    let (first, second) = (Arc::<Page>::default(), Arc::<Page>::default());
    let stalls = (lock(&first.0), lock(&second.0));
    SPOOL.add(&first, "own\n".to_owned());
    let own = SPOOL.position();
    SPOOL.add(&second, "later\n".to_owned());
    drop(stalls.0);
    drop(SPOOL.written.wait_while(lock(&SPOOL.state), |state| state.written == 0));
    SPOOL.catch_up_to(own);
    assert!(!SPOOL.is_behind());
    SPOOL.catch_up_to(SPOOL.position());
    assert!(SPOOL.is_behind());
}

#[test]
fn a_task_that_writes_faster_than_its_destination_loses_nothing() {
    struct Slow(Page);
    impl Destination for Slow {
        fn write(&self, text: &str) {
            std::thread::sleep(Duration::from_micros(100));
            self.0.write(text);
        }

        fn dropped(&self, _: u64) {}
    }
    static SPOOL: Spool = Spool::new("slow");
    let (slow, count) = (Arc::new(Slow(Page::default())), 2 * CAPACITY / 1024);
    IS_TASK_THREAD.set(true);
    lines(count).for_each(|line| SPOOL.write_routine(&slow, line));
    IS_TASK_THREAD.set(false);
    SPOOL.flush();
    assert!(*lock(&slow.0.0) == lines(count).collect::<String>());
}
