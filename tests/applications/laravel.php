<?php

// The Laravel application of queues.py. The settings are those of a new project with QUEUE_CONNECTION=redis.
//
//   php laravel.php queue:work    prints `ran ID` for each job
//   php laravel.php               enqueues a job for each line `QUEUE ID`, and prints `ok` or the error

declare(strict_types=1);

namespace App;

use Illuminate\Bus\BusServiceProvider;
use Illuminate\Bus\Queueable;
use Illuminate\Cache\CacheServiceProvider;
use Illuminate\Config\Repository;
use Illuminate\Console\Application as Artisan;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Application;
use Illuminate\Foundation\Bus\Dispatchable;
use Illuminate\Foundation\Exceptions\Handler;
use Illuminate\Queue\Console\WorkCommand;
use Illuminate\Queue\InteractsWithQueue;
use Illuminate\Queue\QueueServiceProvider;
use Illuminate\Redis\RedisServiceProvider;
use RedisException;

require 'Illuminate/autoload.php';

final class ReportJob implements ShouldQueue
{
    use Dispatchable;
    use InteractsWithQueue;
    use Queueable;

    public function __construct(private string $id)
    {
    }

    public function handle(): void
    {
        echo "ran {$this->id}\n";
    }
}

$app = new Application(__DIR__);
$app->instance('env', 'production');
$app->instance('config', new Repository([
    'cache' => ['default' => 'array', 'stores' => ['array' => ['driver' => 'array']]],
    'database' => [
        'redis' => [
            'client' => 'phpredis',
            'options' => ['cluster' => 'redis', 'prefix' => 'laravel_database_'],
            'default' => ['url' => getenv('REDIS_URL')],
        ],
    ],
    'logging' => ['default' => 'errorlog', 'channels' => ['errorlog' => ['driver' => 'errorlog']]],
    'queue' => [
        'default' => 'redis',
        'connections' => [
            'redis' => ['driver' => 'redis', 'queue' => 'default', 'retry_after' => 90, 'block_for' => null],
        ],
    ],
]));
$app->singleton(ExceptionHandler::class, Handler::class);
$app->register(BusServiceProvider::class);
$app->register(CacheServiceProvider::class);
$app->register(QueueServiceProvider::class);
$app->register(RedisServiceProvider::class);
$app->boot();

if ($argc > 1) {
    $artisan = new Artisan($app, $app['events'], $app->version());
    $artisan->add(new WorkCommand($app['queue.worker'], $app['cache.store']));
    exit($artisan->run());
}
while ($line = fgets(STDIN)) {
    [$queue, $id] = explode(' ', trim($line));
    try {
        ReportJob::dispatch($id)->onQueue($queue);
        echo "ok\n";
    } catch (RedisException $error) {
        echo trim($error->getMessage()), "\n";
    }
}
