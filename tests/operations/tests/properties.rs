//! The properties of a message reach `request.properties`, as with kombu.

use crate::project::{Program, Project};

const APP: &str = include_str!("apps/properties.py");

fn check(project: fn(&str) -> Project, function: &str) {
    for program in [Program::Celery, Program::Celeriac] {
        let project = project(APP);
        let _worker = project.worker(program, &["-c", "1", "--without-mingle"]);
        project.python(&format!("import proj; proj.{function}()"));
    }
}

#[test]
fn any_property_arrives_with_its_type_on_redis() {
    check(Project::on_redis, "any_property");
}

mod ci {
    use super::*;

    #[test]
    fn the_properties_of_amqp_arrive_on_rabbitmq() {
        check(Project::on_rabbitmq, "those_of_amqp");
    }
}
