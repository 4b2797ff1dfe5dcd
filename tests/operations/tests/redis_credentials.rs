//! An app whose `credential_provider` gives passwords that change.

use celeriac_testkit::Redis;

use crate::project::{Program, Project};

const APP: &str = include_str!("scripts/redis_credentials_app.py");

mod ci {
    use super::*;

    #[test]
    fn each_connection_logs_in_with_the_current_token() {
        let server = Redis::start();
        let mut project = Project::on_redis(APP);
        project.broker = format!("{}?credential_provider=proj.Tokens", server.url(0));
        let rotate = |token: &str| {
            project.dir.write("token", token);
            server.cli(&[
                "ACL",
                "SETUSER",
                "app",
                "on",
                "resetpass",
                &format!(">{token}"),
                "~*",
                "&*",
                "+@all",
            ]);
        };
        rotate("first");
        // Without a login, a connection can only manage the server.
        server.cli(&["ACL", "SETUSER", "default", "resetkeys", "resetchannels"]);
        let worker = project.worker(Program::Celeriac, &["-c", "1", "--without-mingle"]);
        let add = "from proj import add; print(add.delay(2, 2).get(timeout=100))";
        assert_eq!(project.python(add), "4", "{}", worker.log());
        rotate("second");
        server.cli(&["CLIENT", "KILL", "USER", "app"]);
        assert_eq!(project.python(add), "4", "{}", worker.log());
    }
}
