-- Remembers the name of a broker that a machine has adopted in place of its own (`broker.rs`).

local own, name, seconds = unpack(input)
set_for(P .. 'adopted:' .. own, name, seconds)
return { 'null' }
