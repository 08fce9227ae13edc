//! The images and builds of a deploy, its request, and its result.

pub(super) mod builder_node;
pub(super) mod finished_builds;
pub(super) mod image_commands;
pub(super) mod image_volumes;
pub(super) mod images;
pub(super) mod outcome;
pub(super) mod request;
pub(super) mod result;
pub(super) mod with_images;
