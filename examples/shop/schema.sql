CREATE TABLE orders (reference text PRIMARY KEY, payment text NOT NULL, tracking text NOT NULL);
