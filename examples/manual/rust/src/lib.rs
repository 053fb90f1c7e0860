//! The Rust examples of the manual. Its pages quote each module whole, with its `.proto`.

pub mod basket;
pub mod booking;
pub mod census;
pub mod club;
pub mod door;
pub mod helpdesk;
pub mod ledger;
pub mod library;
pub mod likes;
pub mod loan;
#[cfg(test)]
mod loan_tests;
pub mod member;
pub mod parcel;
pub mod poet;
pub mod poll;
pub mod repository;
pub mod revenue;
pub mod review;
pub mod room;
pub mod shipping;
pub mod team;
pub mod till;
pub mod transfer;
pub mod translator;
pub mod trial;
