mod in_memory;
mod table;
mod with_folders;
