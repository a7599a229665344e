//! Allowed regions, survival goals, standbys and residency.

mod drill;
mod evidence;
mod fence;
mod old_group;
mod placement;
mod two_groups;

use crate::harness::regions::start;
