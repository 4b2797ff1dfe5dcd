//! Gossip on a broker where every message has a receiver.

mod ci {
    use celeriac_testkit::Redis;

    use crate::project::{DEADLINE, Program, Project};

    fn workers_know_each_other(project: &Project) {
        let worker = |name| project.worker(Program::Hello, &["-l", "debug", "-n", name]);
        let one = worker("one@test");
        one.wait_for_line("gossip: leading", DEADLINE);
        assert!(!one.log().contains("no complete answer"), "{}", one.log());
        let two = worker("two@test");
        two.wait_for_line("following one@test", DEADLINE);
        one.wait_for_line("two@test joined the party", DEADLINE);
    }

    #[test]
    fn an_alternate_exchange_is_not_taken_for_a_leader() {
        let project = Project::on_rabbitmq("");
        project.vhost().keep_unroutable();
        workers_know_each_other(&project);
    }

    #[test]
    fn a_client_that_listens_to_all_channels_is_not_taken_for_a_leader() {
        let server = Redis::start_without_fsync();
        let _listener = server.listen_to_all();
        workers_know_each_other(&Project::at("", server.fresh_url(), server.fresh_url()));
    }
}
