//! The parts of a node, in six stages. Each stage is built from the stages before it.

mod base;
mod owners;
mod reports;
mod requests;
mod services;
mod upkeep;

pub(crate) use base::Base;
pub(crate) use owners::Owners;
pub(crate) use reports::Reports;
pub(crate) use requests::Requests;
pub(crate) use services::Services;
pub(crate) use upkeep::Upkeep;
