-- Keys contain the name of the database, and these settings, whose defaults depend on the machine.
CREATE DATABASE recorded;
ALTER DATABASE recorded SET TimeZone = 'UTC';
ALTER DATABASE recorded SET DateStyle = 'ISO, MDY';
ALTER DATABASE recorded SET lc_monetary = 'C';
ALTER DATABASE recorded SET lc_numeric = 'C';
ALTER DATABASE recorded SET lc_time = 'C';
ALTER DATABASE recorded SET default_text_search_config = 'pg_catalog.english';
