mod in_memory;
mod model;
mod sources;
mod table;
mod with_folders;
