<?php
// Laravel's queue, far behind: its first pop moves all due jobs with one script.

declare(strict_types=1);

use Illuminate\Container\Container;
use Illuminate\Queue\RedisQueue;
use Illuminate\Redis\RedisManager;

require_once 'Illuminate/Queue/autoload.php';

const JOBS = 1000; // of 5 KB: more than one log entry holds
const PATIENCE_SECONDS = 90;

function queue(int $node): RedisQueue
{
    [$host, $port] = explode(':', explode(',', getenv('NODES'))[$node]);
    $container = new Container();
    $queue = new RedisQueue(new RedisManager($container, 'phpredis', ['default' => ['host' => $host, 'port' => $port]]));
    $queue->setContainer($container);
    return $queue;
}

[$producer, $worker] = [queue(0), queue(1)];
for ($number = 0; $number < JOBS; $number++) {
    $producer->later(0, 'Report', ['number' => $number, 'text' => str_repeat('x', 5000)]);
}

$done = [];
$deadline = time() + PATIENCE_SECONDS;
while (count($done) < JOBS) {
    $job = $worker->pop();
    if ($job === null) {
        time() < $deadline or throw new Exception('the queue has stopped after ' . count($done) . ' jobs');
        usleep(100_000);
        continue;
    }
    $number = $job->payload()['data']['number'];
    isset($done[$number]) and throw new Exception("job $number came twice");
    $done[$number] = true;
    $job->delete();
}
$producer->size() === 0 or throw new Exception('jobs are left');
