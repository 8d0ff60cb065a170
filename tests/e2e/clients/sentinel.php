<?php
// Adds numbers to a set through Predis's Sentinel client, and prints the acknowledged ones.

require 'Predis/Autoloader.php';
Predis\Autoloader::register();

$sentinels = array_map(fn ($port) => "tcp://127.0.0.1:$port", array_slice($argv, 1));
for ($number = 0; ; $number++) {
    // Predis forgets a sentinel that has failed once. As in PHP applications, a client serves one request.
    if ($number % 5 === 0) {
        $client = new Predis\Client($sentinels, ['replication' => 'sentinel', 'service' => 'mymaster']);
    }
    try {
        $client->sadd('sentinel.php', [$number]);
        echo "$number\n";
    } catch (Predis\PredisException $error) {
        fwrite(STDERR, $error->getMessage() . "\n");
    }
    usleep(10000);
}
