//! Allowed regions, survival goals, standbys and residency.

mod drill;
mod evidence;
mod fence;
mod old_group;
mod placement;
mod promote;
mod rules;

use crate::harness::regions::start;
