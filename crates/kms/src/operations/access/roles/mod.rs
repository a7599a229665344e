//! Roles, and temporary roles for emergencies.

mod stored;
mod temporary;

pub(crate) use stored::{CreateRole, DeleteRole, ListRoles, UpdateRole};
pub(crate) use temporary::{EndRole, RequestRole};
