//! The rules that only MySQL and MariaDB need.

mod locks;
mod recorded;
mod refusals;
mod values;
