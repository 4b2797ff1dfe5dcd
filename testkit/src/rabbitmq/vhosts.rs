//! Makes virtual hosts on a server.

use super::RabbitMq;
use crate::management::Vhost;
use crate::unique_name;

impl Vhost {
    /// Makes one with a name never used before on this server.
    ///
    /// # Panics
    /// When the management API does not answer or refuses.
    pub fn new(server: &RabbitMq) -> Self {
        Self::named(server, &format!("test-{}", unique_name()))
    }

    /// Makes one with this name: letters, digits, `-` and `_` only.
    ///
    /// # Panics
    /// When the management API does not answer or refuses.
    pub fn named(server: &RabbitMq, name: &str) -> Self {
        Self::on_ports(name, server.port(), server.management_port())
    }
}
