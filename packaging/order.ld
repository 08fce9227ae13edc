/* The order of the functions in a packaged program.

   The kernel maps the neighbours of each page that runs, and the compiler scatters generic functions among all crates. So this script
   gathers the code that an idle daemon does not run, and sorts the rest by module. A pattern that matches nothing does no harm. */
SECTIONS {
    .text.ordered : {
        *(.text.*core..fmt..Debug* .text.*5slice4sort*quicksort* .text.*5slice4sort*drift* .text.*5slice4sort*heapsort*)
        *(.text.*engine_api* .text.*buildkit*)
        *(.text.*console* .text.*axum*)
        *(.text.*rustic_* .text.*object_store* .text.*volume_backup* .text.*volume_copies* .text.*rayon*)
        *(.text.*reqwest* .text.*lettre* .text.*hickory* .text.*acme*)
        *(.text.*regex* .text.*aho_corasick*)
        *(.text._ZN6deploy* .text.*deploy..* .text.*saphyr* .text.*gotmpl*)
        *(.text.*devtools* .text._ZN5hosts*)
        *(.text.*ingress_proxy*)
        *(.text.*serde_core..* .text.*5slice4sort*)
        *(.text._ZN12manager_core7volumes* .text._ZN5image* .text.*host_api* .text.*generated7control* .text.*generated..control*)
        *(.text.*clap_builder*)
        *(.text._ZN3cli* .text.*$cli..* .text._ZN6client* .text.*$client..*)
        *(SORT_BY_NAME(.text.*))
    }
} INSERT AFTER .text;
