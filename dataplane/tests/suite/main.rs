//! The filter in a kernel, and its guard.

mod answers;
mod askers;
mod attach;
mod attach_support;
mod flows;
mod forwarding;
mod fuzz;
mod guard;
mod hop;
mod program;
mod program_support;
mod ranges;
mod sockets;
mod table;
mod tally;
mod torn;
mod verifier;
