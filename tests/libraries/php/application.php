<?php
// Runs the workload for Symfony's tag-aware cache, and prints its operations for ../run.py.

use Psr\Log\AbstractLogger;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

require 'Symfony/Component/Cache/autoload.php';

const NAME = 'Symfony cache tags';
// Leaves enough CPU for three debug builds on two cores.
const PAUSE_MICROSECONDS_MAX = 150_000;

// Symfony logs exceptions, and reports a miss.
final class ThrowingLogger extends AbstractLogger
{
    public function log($level, $message, array $context = []): void
    {
        throw $context['exception'] ?? new RuntimeException($message);
    }
}

// After an error reply to MGET, phpredis throws no exception, and Symfony reports a miss without a log message.
function check(Redis $redis, bool $condition = true, string $text = ''): void
{
    if ($redis->getLastError() !== null) {
        throw new RedisException($redis->getLastError());
    }
    if (!$condition) {
        throw new LogicException($text);
    }
}

// Increments a number, and invalidates a tag that only two other items have. Connects like a request of PHP.
function visit(string $node): int
{
    $redis = RedisTagAwareAdapter::createConnection(getenv('REDIS_URL'));
    $cache = new RedisTagAwareAdapter($redis, "symfony$node");
    $cache->setLogger(new ThrowingLogger());
    $visits = $cache->getItem('visits');
    check($redis);
    $number = ($visits->get() ?? 0) + 1;
    $cache->saveDeferred($visits->set($number)->tag('kept'));
    foreach ($cache->getItems(['a', 'b']) as $item) {
        $cache->saveDeferred($item->set($number)->tag(['stale', 'other']));
    }
    check($redis, $cache->commit(), 'not saved');
    check($redis, $cache->getItem('a')->get() === $number, 'a saved item is missing');
    check($redis, $cache->invalidateTags(['stale']), 'not invalidated');
    check($redis, !$cache->hasItem('a') && !$cache->hasItem('b'), 'an invalidated item exists');
    return $number;
}

echo json_encode([NAME]), "\n";
while (true) {
    $record = ['workload' => NAME, 'kind' => 'session', 'start' => hrtime(true) / 1e9];
    try {
        $record['result'] = visit(getenv('NODE_NUMBER'));
    } catch (Exception $error) {
        $record['error'] = get_class($error) . ': ' . $error->getMessage();
    }
    echo json_encode($record + ['end' => hrtime(true) / 1e9]), "\n";
    usleep(random_int(0, PAUSE_MICROSECONDS_MAX));
}
