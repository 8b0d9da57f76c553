<?php
// A producer and a worker with Predis and its default settings for Sentinel; see ../sentinel.py.
// Usage: sentinel.php producer|worker

require 'Predis/Autoloader.php';
Predis\Autoloader::register();
// Predis 1 uses features that PHP 8 deprecates.
error_reporting(E_ALL & ~E_DEPRECATED);

const KEY = 'predis';
const PAUSE_MICROSECONDS = 100_000;

// Each use connects anew, like a request of PHP. So Predis verifies the role of its node each time.
function connect(): Predis\Client
{
    $sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port", explode(' ', getenv('SENTINEL_PORTS')));
    return new Predis\Client($sentinels, ['replication' => 'sentinel', 'service' => 'mymaster']);
}

function describe(Exception $error): string
{
    return get_class($error) . ': ' . strtr($error->getMessage(), "\r\n", '  ') . "\n";
}

function produce(): void
{
    while ($line = fgets(STDIN)) {
        try {
            connect()->rpush(KEY, [strtok($line, ' ')]);
            echo "ok\n";
        } catch (Exception $error) {
            echo describe($error);
        }
    }
}

// It only reads, so Predis sends it to a replica.
function work(): void
{
    for ($next = 0; ; usleep(PAUSE_MICROSECONDS)) {
        try {
            foreach (connect()->lrange(KEY, $next, -1) as $job) {
                echo "ran $job\n";
                $next++;
            }
        } catch (Exception $error) {
            fwrite(STDERR, describe($error));
        }
    }
}

$argv[1] === 'producer' ? produce() : work();
