use super::*;

/// A queue with consumers that behaves as on RabbitMQ.
struct Queue {
    consumers: Consumers,
    last_tag: u64,
    /// For each unsettled delivery, the queue of its consumer and whether the task waits for its ETA.
    unsettled: Vec<(Arc<str>, bool)>,
}

impl Queue {
    fn new() -> Self {
        let mut consumers = Consumers::new(Subscription::new("q"), false);
        consumers.is_wanted = true;
        Queue { consumers, last_tag: 0, unsettled: Vec::new() }
    }

    /// Carries out all steps. Returns the numbers of started and cancelled consumers.
    fn adapt(&mut self, wanted: u16) -> (usize, usize) {
        let (mut started, mut cancelled) = (0, 0);
        while let Some(step) = self.consumers.next_step(wanted) {
            match step {
                Step::Start(count) => {
                    self.last_tag += 1;
                    started += 1;
                    self.consumers.started(Consumer {
                        tag: self.last_tag.to_string(),
                        queue: "q".into(),
                        limit: count,
                        exempt: 0,
                        credit: Arc::default(),
                        drained: oneshot::channel().1,
                    });
                }
                Step::Cancel(tag) => {
                    cancelled += 1;
                    assert!(self.consumers.remove(&tag).is_some());
                    assert!(
                        self.consumers.is_single_active || !self.consumers.running.is_empty(),
                        "the queue may go with its last consumer"
                    );
                }
            }
            assert!(started + cancelled < 20, "the steps do not end");
        }
        (started, cancelled)
    }

    /// Delivers as much as the consumers have slots for, and returns the number.
    fn deliver(&mut self, most: usize, waits: bool) -> usize {
        let before = self.unsettled.len();
        for consumer in &mut self.consumers.running {
            let of_consumer = |(queue, _): &&(Arc<str>, bool)| Arc::ptr_eq(queue, &consumer.queue);
            let held = self.unsettled.iter().filter(of_consumer).count();
            let room = if consumer.limit == 0 { most } else { usize::from(consumer.limit) - held };
            let room = room.min(most - (self.unsettled.len() - before));
            self.unsettled.extend(std::iter::repeat_n((consumer.queue.clone(), waits), room));
        }
        let delivered = self.unsettled.split_off(before);
        for (queue, _) in delivered.iter().filter(|_| waits) {
            self.consumers.exempt(queue, 1);
        }
        let count = delivered.len();
        self.unsettled.extend(delivered);
        count
    }

    fn running(&self) -> Vec<u16> {
        self.consumers.running.iter().map(|consumer| consumer.limit).collect()
    }
}

#[test]
fn what_waits_is_made_up_for_and_few_consumers_are_needed() {
    let mut queue = Queue::new();
    assert_eq!(queue.adapt(4), (1, 0));
    // A task that waits for its ETA gets an additional slot, which goes when its ETA has come.
    assert_eq!((queue.deliver(1, true), queue.adapt(4)), (1, (1, 0)));
    assert_eq!((queue.running(), queue.deliver(9, false)), (vec![4, 1], 4));
    let (name, _) = queue.unsettled[0].clone();
    queue.consumers.exempt(&name, -1);
    queue.adapt(4);
    assert_eq!(queue.running(), [4]);
    // Any number of tasks can wait.
    let mut queue = Queue::new();
    queue.adapt(4);
    for _ in 0..1_000 {
        assert_eq!(queue.deliver(9, true), 4);
        assert_eq!(queue.adapt(4).0, 1);
    }
    assert_eq!(queue.running().len(), MAX_FULL_CONSUMERS + 1);
}

#[test]
fn another_count_needs_no_more_consumers() {
    let mut queue = Queue::new();
    for (wanted, running) in
        [(4, vec![4]), (16, vec![16]), (4, vec![4]), (5, vec![4, 1]), (0, vec![0]), (65_535, vec![65_535])]
    {
        queue.adapt(wanted);
        assert_eq!(queue.running(), running);
    }
}

#[test]
fn an_exclusive_consumer_ends_before_the_next_starts() {
    let subscription = Subscription { exclusive: true, ..Subscription::new("q") };
    let mut consumers = Consumers::new(subscription, false);
    assert_eq!(consumers.next_step(4), None);
    consumers.is_wanted = true;
    assert_eq!(consumers.next_step(4), Some(Step::Start(4)));
    let drained = oneshot::channel().1;
    consumers.started(Consumer {
        tag: "1".to_owned(),
        queue: "q".into(),
        limit: 4,
        exempt: 0,
        credit: Arc::default(),
        drained,
    });
    assert_eq!(consumers.next_step(4), None);
    assert_eq!(consumers.next_step(5), Some(Step::Cancel("1".to_owned())));
}

#[test]
fn a_single_active_consumer_hands_over_when_it_has_no_place_left() {
    let mut queue = Queue::new();
    queue.consumers.is_single_active = true;
    queue.adapt(4);
    queue.deliver(3, true);
    assert_eq!(queue.adapt(4), (0, 0), "others may have the queue next");
    queue.deliver(1, true);
    assert_eq!((queue.adapt(4), queue.running()), ((1, 1), vec![4]));
    assert_eq!((queue.adapt(8), queue.running()), ((1, 1), vec![8]));
}

#[test]
fn what_the_broker_ended_is_cancelled_when_all_that_it_delivered_is_settled() {
    let mut queue = Queue::new();
    queue.adapt(4);
    queue.deliver(1, true);
    queue.adapt(4);
    assert!(queue.consumers.ended_by_broker("1", 9), "it is told once");
    assert!(!queue.consumers.ended_by_broker("2", 9) && !queue.consumers.ended_by_broker("1", 9));
    assert_eq!(queue.adapt(4), (0, 0));
    queue.consumers.is_wanted = true;
    assert_eq!((queue.adapt(4), queue.running()), ((1, 0), vec![4]));
    assert!(!queue.consumers.settled(8), "something that it delivered still runs");
    assert!(queue.consumers.settled(9));
    assert_eq!((queue.adapt(4), queue.running()), ((0, 2), vec![4]));
}

#[test]
fn there_are_always_places_and_never_many_too_many() {
    let mut seed: u64 = 17;
    let mut random = |below: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % below
    };
    for _ in 0..200 {
        let mut queue = Queue::new();
        let mut wanted = 1 + random(40);
        for _ in 0..200 {
            match random(8) {
                0 => wanted = 1 + random(40),
                1..=3 => drop(queue.deliver(1 + random(20), random(2) == 0)),
                _ if queue.unsettled.is_empty() => {}
                _ => {
                    // A task that has waited starts and is settled, or one that did not wait is settled.
                    let (name, waited) = queue.unsettled.swap_remove(random(queue.unsettled.len()));
                    queue.consumers.exempt(&name, -isize::from(waited));
                }
            }
            queue.adapt(wanted as u16);
            let slots: usize = queue.consumers.running.iter().map(Consumer::slots).sum();
            assert!((wanted..=wanted + wanted / 8).contains(&slots), "{slots} of {wanted}");
            assert!(queue.consumers.running.len() <= slots + MAX_FULL_CONSUMERS);
        }
    }
}
