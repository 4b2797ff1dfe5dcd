//! One file for each page, with the template of the same name.
//!
//! `frame` is what all pages share, `show` writes values, `chart` draws them, and `attention` finds what is wrong.
//! A page is live because `static/monitor.js` loads it again and changes what differs.

mod attention;
mod chart;
pub mod cluster;
pub mod compare;
pub mod failures;
pub mod frame;
pub mod limits;
pub mod overview;
pub mod queue;
pub mod queues;
pub mod schedule;
mod show;
pub mod task;
pub mod tasks;
pub mod timing;
pub mod worker;
