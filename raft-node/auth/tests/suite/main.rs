//! The cryptography between nodes, from outside.

mod files;
mod invitation;
mod vault;

fn key(number: u8) -> farm_auth::PrivateKey {
    farm_auth::PrivateKey::from_seed(&[number; 32])
}

/// The code of the refusal, or `ok`.
fn code<T>(result: Result<T, farm_core::Problem>) -> String {
    result.map_or_else(|problem| problem.code.into(), |_| "ok".into())
}
