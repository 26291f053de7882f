<?php
// Symfony's cache with tags, overfilled: no page may outlive the invalidation of its tag.

declare(strict_types=1);

use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

require_once 'Symfony/Component/Cache/autoload.php';

const PAGES = 600; // of 8 KB: more than twice the quota

$cache = new RedisTagAwareAdapter(RedisTagAwareAdapter::createConnection('redis://' . explode(',', getenv('NODES'))[0] . '/1'));
$pages = array_map(fn (int $number): string => "page$number", range(1, PAGES));
$served = fn (): int => count(array_filter(iterator_to_array($cache->getItems($pages)), fn ($item): bool => $item->isHit()));

foreach ($pages as $page) {
    $item = $cache->getItem($page)->set(str_repeat('x', 8000))->tag("of-$page");
    $cache->save($item) or throw new Exception("$page was not saved");
}
$cached = $served();
($cached > PAGES / 10 && $cached < PAGES / 2) or throw new Exception("$cached pages are in the full cache");

$cache->invalidateTags(array_map(fn (string $page): string => "of-$page", $pages)) or throw new Exception('the invalidation failed');
$stale = $served();
$stale === 0 or throw new Exception("$stale of $cached pages are served after their tags were invalidated");
