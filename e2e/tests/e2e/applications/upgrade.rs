//! Opens the exports and `decree dev` directories that earlier releases write.

mod endpoint;
mod project;
mod release_0_2;
mod release_0_3;
mod release_0_4;
