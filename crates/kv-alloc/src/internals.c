/* What the bindings of mimalloc lack. mimalloc.rs says what each function is for. */

#include <mimalloc.h>
#include <mimalloc/internal.h>

void kv_alloc_prepare(void) {
    mi_option_set_default(mi_option_max_segment_reclaim, 0);
    mi_option_set_default(mi_option_arena_purge_mult, 0);
}

/* mi_collect does this, too, but only on the main thread. */
void kv_alloc_adopt(void) {
    mi_heap_t *heap = mi_heap_get_backing();
    _mi_abandoned_reclaim_all(heap, &heap->tld->segments);
}
