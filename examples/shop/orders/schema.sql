create table if not exists orders (number bigint primary key);
