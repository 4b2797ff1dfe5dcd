//! A password that is asked for at each login.

use std::fmt;

use futures_util::future::BoxFuture;

type Ask = Box<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

pub(crate) struct PasswordProvider(pub Ask);

impl PasswordProvider {
    pub(crate) async fn ask(&self) -> Result<String, String> {
        (self.0)().await.map_err(|reason| format!("the password is not available: {reason}"))
    }
}

impl fmt::Debug for PasswordProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordProvider")
    }
}
