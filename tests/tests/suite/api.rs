//! `/api/v1` and the login pages, called with curl from another machine.

mod description;
mod drafts;
mod first_visit;
mod input;
mod login;
mod modules;
mod operations;
mod previews;
mod revisions;
mod servers;

use anyhow::Result;
use farm_lab::Place;
use farm_tests::farm::Farm;
use farm_tests::web::Caller;

const ONE: Place = Place::Node(1);
const PASSWORD: &str = "correct horse & bättery";

/// A caller with a new token, whose name is its role.
fn with_role<'a>(farm: &'a Farm, role: &str) -> Result<Caller<'a>> {
    Ok(Caller::new(farm, ONE)?.with_token(&farm.create_token(ONE, role, role)?))
}
