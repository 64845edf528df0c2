//! The simulation and the models.

mod model_mirror;
mod model_protocol;
mod model_standby;
mod model_two;
mod planted;
mod simulation;
