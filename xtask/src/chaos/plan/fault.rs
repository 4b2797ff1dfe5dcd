//! What can happen to a worker or a server.

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fault {
    pub kind: Kind,
    pub target: Target,
    /// How long it lasts. For a deploy, this is the grace period.
    pub seconds: f64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    /// SIGKILL for a whole worker or a server, which then starts again.
    Kill,
    KillChild,
    KillMessenger,
    KillMain,
    /// SIGTERM, and SIGKILL after the grace period. The successor starts at once.
    Deploy,
    Freeze,
    /// Nothing passes, and then all of it does.
    Stall,
    /// A firewall forgets the open connections. New ones work, and TCP gives the old ones up in the end.
    Drop,
    /// The same, but new ones work only some seconds later. So other workers get what the broker takes back.
    Isolate,
    Cut,
    /// The first of the worker's two broker URLs answers no packet, for the rest of the play.
    LosePower,
    /// The server refuses the password of all workers. Open connections stay.
    RefuseLogins,
    /// The same, but the connections break.
    LockOut,
    /// The server accepts no further connection.
    LimitConnections,
    /// Nobody reads the worker's output.
    StallLog,
    Restart,
    /// The server is killed, and a replica that has all its data takes over.
    Failover,
    /// The same, but the old primary keeps its connections as a replica.
    Switchover,
    /// The same, but the old primary freezes for good, and its connections stay open.
    Takeover,
    /// A replica takes over that lacks the last seconds.
    Rollback,
    /// The keys move to another master of a Redis Cluster, within these seconds.
    MoveSlot,
    /// The server has no room left.
    Full,
    /// RabbitMQ's queues have reached their length, and reject further messages.
    FullQueues,
    DeleteQueue,
    /// Remote control cancels a consumer and adds it again.
    ConsumeAnew,
    /// The worker's clock is set by so many seconds.
    SetClock(i32),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Target {
    Worker(usize),
    Broker,
    /// One node of a cluster.
    Node(usize),
    Store,
    Limits,
}

impl Fault {
    pub const fn new(kind: Kind, target: Target, seconds: f64) -> Self {
        Fault { kind, target, seconds }
    }

    /// Whether it hits this worker, or a server.
    pub fn reaches(&self, worker: usize) -> bool {
        !matches!(self.target, Target::Worker(other) if other != worker)
    }

    pub fn replaces_broker(&self) -> bool {
        let kinds = [Kind::Failover, Kind::Switchover, Kind::Takeover, Kind::Rollback, Kind::MoveSlot];
        self.target == Target::Broker && kinds.contains(&self.kind)
    }

    /// Whether a server refuses some requests, but keeps its connections and its data.
    pub fn is_refusal(&self) -> bool {
        matches!(self.kind, Kind::RefuseLogins | Kind::LimitConnections | Kind::Full | Kind::FullQueues)
    }

    /// Whether it hits only the app's own user or virtual host, if the server is RabbitMQ.
    pub fn spares_neighbours(&self) -> bool {
        matches!(self.kind, Kind::RefuseLogins | Kind::LockOut | Kind::LimitConnections | Kind::FullQueues)
    }

    pub fn ends_a_process(&self) -> bool {
        let is_kill =
            matches!(self.kind, Kind::Kill | Kind::KillChild | Kind::KillMessenger | Kind::KillMain);
        self.kind == Kind::Deploy || is_kill && matches!(self.target, Target::Worker(_))
    }
}
