//! The operations on links. Each side's own operators approve a link, and keys pass only while both
//! sides are active.

mod add_link;
mod common;
mod greeting;
mod list_links;
mod remove_link;
mod survey;
mod suspend_link;

pub(crate) use add_link::AddLink;
pub use greeting::{check_peer_identity, own_greeting, receive_greeting};
pub(crate) use list_links::ListLinks;
pub use list_links::{LinkInfo, TaskInfo, read_links, read_tasks};
pub(crate) use remove_link::RemoveLink;
pub use survey::{KeyFinding, SurveyPage, survey_keys};
pub(crate) use suspend_link::SuspendLink;
