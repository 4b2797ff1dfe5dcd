use celeriac_results::Saved;

use super::GroupResult;
use crate::{App, ResultError};

impl<T> GroupResult<T> {
    /// Stores the ids of the calls under the id of the group. [`App::group_result`] and Python's
    /// `GroupResult.restore` read them.
    ///
    /// ```no_run
    /// # use celeriac::{App, GroupResult, ResultError};
    /// # async fn example(app: App, group: GroupResult<i64>) -> Result<(), ResultError> {
    /// group.save(&app).await?;
    ///
    /// // Later, maybe in another program:
    /// if let Some(group) = app.group_result::<i64>("squares").await? {
    ///     println!("{} of {} are done", group.completed().await?, group.results().len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// When the store cannot be reached, or does not support groups: only Redis and PostgreSQL do.
    pub async fn save(&self, app: &App) -> Result<(), ResultError> {
        let group = Saved::group(&self.id, self.results.iter().map(|result| Saved::result(result.id())));
        Ok(app.result_store().save_group(&self.id, &group).await?)
    }
}
