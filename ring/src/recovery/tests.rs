mod in_memory;
mod model;
mod table;
mod with_folders;
