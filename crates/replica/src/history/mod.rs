//! Completes and verifies the older audit history in the background, so that neither a start nor
//! the admission of a node takes longer with the age of the domain.
//!
//! A node is *partial* while its audit log has a gap, and *complete* otherwise.
//!
//! | module | job |
//! |---|---|
//! | `peers` | the calls that get audit entries from another member |
//! | `fetch` | closes the gaps of a partial node |
//! | `scrub` | verifies the files that the start has skipped, and notices removed files |
//! | `outlines` | saves and loads the hashes that verify a part of a file |
//! | `survey` | counts the voters with the complete, verified history |

mod fetch;
mod outlines;
mod peers;
mod scrub;
mod survey;

pub use self::survey::{HistoryCopy, HistorySurvey};

pub(crate) use self::fetch::fetch_history;
pub(crate) use self::outlines::load_outlines;
pub(crate) use self::peers::HistorySource;
pub(crate) use self::scrub::{keep_history_verified, save_boundaries, stop_if_damaged};
pub(crate) use self::survey::{check_own_history, survey_history};
