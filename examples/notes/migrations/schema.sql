-- The service `migrate` runs this file again whenever it changes, so each statement must be safe to repeat.
CREATE TABLE IF NOT EXISTS notes (id bigserial PRIMARY KEY, text text NOT NULL);
